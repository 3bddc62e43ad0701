// JSON in which no integer is rounded.

/** Where a value holds `bigint`s. Each option is `"bigint"`, a record's name, or its contents. */
export type Shape = readonly (string | Contents)[];

/** The shapes of what an array or an object holds. */
export interface Contents {
  readonly items?: Shape;
  readonly members?: Table<Shape>;
  readonly others?: Shape;
}

/** Values by their names. */
export interface Table<Value> {
  readonly [name: string]: Value;
}

/** The value of this name, and never one that all objects inherit. */
export function lookUp<Value>(table: Table<Value> | undefined, name: string): Value | undefined {
  return table !== undefined && Object.hasOwn(table, name) ? table[name] : undefined;
}

/** The members of an object; none for any other value. */
export function membersOf(value: unknown): { [name: string]: unknown } {
  return typeof value === "object" && value !== null ? (value as { [name: string]: unknown }) : {};
}

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{}]|[^\s,:[\]{}]+/g;

/** As `JSON.parse`, but integers that a `number` cannot hold are `bigint`s. */
export function parse(text: string): unknown {
  const rounded: unknown = JSON.parse(text);
  if (!/\d{16}/.test(text)) return rounded;

  // The text is known to be JSON by now, so commas and colons tell nothing.
  const tokens = text.match(JSON_TOKEN) ?? [];
  let at = 0;
  function next(): unknown {
    const token = tokens[at++] ?? "";
    if (token !== "[" && token !== "{") {
      const value: unknown = JSON.parse(token);
      return !Number.isSafeInteger(value) && /^-?\d+$/.test(token) ? BigInt(token) : value;
    }
    const items: unknown[] = [];
    while (tokens[at] !== "]" && tokens[at] !== "}") {
      items.push(token === "[" ? next() : [next(), next()]);
    }
    at += 1;
    return token === "[" ? items : Object.fromEntries(items as [string, unknown][]);
  }
  return next();
}

/** As `JSON.stringify`, but it writes `bigint`s, and throws on `NaN` instead of writing null. */
export function stringify(value: unknown): string {
  const toJSON = membersOf(value)["toJSON"];
  if (typeof toJSON === "function") value = toJSON.call(value);
  if (value === null || value === undefined) return "null";
  if (typeof value === "string") return JSON.stringify(value);
  if (typeof value === "bigint" || typeof value === "boolean" || Number.isFinite(value)) {
    return String(value);
  }
  if (typeof value !== "object") throw new TypeError(`${String(value)} is no value of JSON`);
  if (Array.isArray(value)) return `[${Array.from(value, stringify).join(",")}]`;
  const members: string[] = [];
  for (const [name, member] of Object.entries(value)) {
    if (member !== undefined) members.push(`${JSON.stringify(name)}:${stringify(member)}`);
  }
  return `{${members.join(",")}}`;
}

/** Makes `bigint`s of the whole numbers that the shape names. Objects are changed in place. */
export function widen(value: unknown, shape: Shape | undefined, records: Table<Contents>): unknown {
  if (shape === undefined || shape.length === 0) return value;
  if (typeof value === "number") {
    return shape.includes("bigint") && Number.isSafeInteger(value) ? BigInt(value) : value;
  }
  // All options go down together: one after another, choices that hold choices would multiply.
  const options: Contents[] = [];
  for (const option of shape) {
    const contents = typeof option === "string" ? lookUp(records, option) : option;
    if (contents !== undefined && !options.includes(contents)) options.push(contents);
  }
  if (Array.isArray(value)) {
    const items = options.flatMap((option) => option.items ?? []);
    return value.map((item) => widen(item, items, records));
  }
  const members = membersOf(value);
  for (const name of Object.keys(members)) {
    const inner: (string | Contents)[] = [];
    for (const option of options) {
      inner.push(...(lookUp(option.members, name) ?? option.others ?? []));
    }
    members[name] = widen(members[name], inner, records);
  }
  return value;
}
