// Views: one document, and queries.

import { segment, type Sender } from "./commands.js";
import { Refused } from "./errors.js";
import { membersOf, widen, type Shape, type Table } from "./json.js";
import { ask } from "./outcome.js";
import type { CallOptions } from "./transport.js";

/** What a column is compared with. A value alone means `eq`. */
export type Comparison<Value> =
  | Value
  | null
  | undefined
  | {
      readonly eq?: Value | null | undefined;
      readonly gt?: Value | undefined;
      readonly gte?: Value | undefined;
      readonly lt?: Value | undefined;
      readonly lte?: Value | undefined;
      readonly in?: readonly Value[] | undefined;
      readonly prefix?: (Value & string) | undefined;
    };

/** What reads of a view take. */
export interface ViewOptions extends CallOptions {
  /** The token of an answer: the view has to hold what that command did. */
  readonly min?: string | undefined;
}

/** What a query takes. Each page has a deadline of its own. */
export interface QueryOptions<Columns, Sorting> extends ViewOptions {
  readonly where?: Columns | undefined;
  /** Words that are searched for. */
  readonly q?: string | undefined;
  /** Columns; with `-`, the largest comes first. */
  readonly order?: Sorting | readonly Sorting[] | undefined;
  /** How many documents are fetched at once. Leave the loop to end early. */
  readonly limit?: number | undefined;
}

/** Columns of these names need `[eq]`. */
const PARAMETERS = /^(limit|cursor|wait|q|order|by|count|sum|avg|min|max)$/;

/** The path with those parameters that have a value. */
export function withQuery(path: string, parameters: Table<unknown>): string {
  const pairs: string[] = [];
  for (const [name, value] of Object.entries(parameters)) {
    if (value === undefined) continue;
    pairs.push(`${encodeURIComponent(name)}=${encodeURIComponent(String(value))}`);
  }
  return pairs.length === 0 ? path : `${path}?${pairs.join("&")}`;
}

/** What is found, or null where the server says with this code that it is not there. */
export async function unlessMissing<Value>(
  code: string,
  found: Promise<Value>,
): Promise<Value | null> {
  try {
    return await found;
  } catch (error) {
    if (error instanceof Refused && error.status === 404 && error.code === code) return null;
    throw error;
  }
}

/** The parameters for comparisons; none where nothing can fit them. */
function comparisons(where: unknown): Table<unknown> | undefined {
  const parameters: [string, unknown][] = [];
  for (const [column, given] of Object.entries(membersOf(where))) {
    const tests = typeof given === "object" && given !== null ? given : { eq: given };
    if (tests instanceof Date) throw new TypeError(`${column}: write a time with toISOString()`);
    for (const [test, value] of Object.entries<unknown>({ ...tests })) {
      if (Array.isArray(value)) {
        if (value.length === 0) return undefined;
        const quoted = value.map((one) => `"${String(one).replaceAll('"', '""')}"`);
        parameters.push([`${column}[${test}]`, quoted.join(",")]);
      } else if (test === "eq" && value === null) parameters.push([`${column}[is]`, "null"]);
      else if (test === "eq" && !PARAMETERS.test(column)) parameters.push([column, value]);
      else parameters.push([`${column}[${test}]`, value]);
    }
  }
  return Object.fromEntries(parameters);
}

/** A view. */
export class ViewReader<Found, Columns, Sorting extends string> {
  readonly #sender: Sender;
  readonly #path: string;
  readonly #shape: Shape;

  constructor(sender: Sender, name: string, shape: Shape) {
    this.#sender = sender;
    this.#path = `/v1/views/${name}`;
    this.#shape = shape;
  }

  /** The document with this key, or null. */
  async document(key: string, options: ViewOptions = {}): Promise<Found | null> {
    const path = withQuery(`${this.#path}/${segment(key)}`, { min: options.min });
    const found = ask(
      this.#sender.servers.begin(options),
      { path },
      {
        writes: false,
        read: ({ body: { document } }) =>
          document instanceof Object ? this.#exact({ key, ...document }) : undefined,
      },
    );
    return unlessMissing("not-in-view", found);
  }

  /** All documents that fit, over all pages. */
  async *query(options: QueryOptions<Columns, Sorting> = {}): AsyncGenerator<Found, void> {
    const { q, order = [], limit, min } = options;
    const tests = comparisons(options.where);
    if (tests === undefined) return;
    const parameters = { ...tests, q, order: String(order) || undefined, limit, min };
    let cursor: unknown;
    do {
      const page = await ask(
        this.#sender.servers.begin(options),
        { path: withQuery(this.#path, { ...parameters, cursor }) },
        {
          writes: false,
          read: ({ body: { documents, next } }) =>
            Array.isArray(documents) ? { documents, next } : undefined,
        },
      );
      for (const document of page.documents) yield this.#exact(document);
      cursor = page.next;
    } while (typeof cursor === "string");
  }

  #exact(document: unknown): Found {
    return widen(document, this.#shape, this.#sender.schemas.records) as Found;
  }
}
