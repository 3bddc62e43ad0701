// Entity types as a whole: queries, lookups by a unique value, and erasure. Names have a `$`, so
// that they cannot collide with those of your types.

import { segment, type Sender } from "./commands.js";
import { eraseAt } from "./erase.js";
import { lookUp, stringify, widen, type Shape } from "./json.js";
import { ask, type Heard } from "./outcome.js";
import type { CallOptions } from "./transport.js";
import { $QueryReader, unlessMissing, withQuery, type Comparison } from "./views.js";

/** An entity that a query or a lookup found. */
export interface $Entity<Value> {
  readonly entity_type: string;
  readonly entity_id: string;
  readonly version: number;
  readonly state: Value;
  readonly committed_at: string;
}

type $Scalar = string | number | bigint | boolean;

/** The filters on these fields. */
export type $Where<Found> = {
  readonly [Name in keyof Found]?: Comparison<
    unknown extends Found[Name] ? $Scalar : Found[Name] & {}
  >;
};

/** The sort orders of these fields. */
export type $Order<Found> = `${"" | "-"}${keyof Found & string}`;

function entityShape({ schemas }: Sender, type: string): Shape {
  return [{ members: { state: lookUp(schemas.states, type) ?? [] } }];
}

/** Finds the entities of a type that is not queryable. */
export class $Lookup<Value> {
  readonly #sender: Sender;
  readonly #type: string;

  constructor(sender: Sender, type: string) {
    this.#sender = sender;
    this.#type = type;
  }

  /** Returns the entity that has this value in the `unique` constraint of this name, or null. */
  async lookup(
    name: string,
    value: $Scalar | object,
    options: CallOptions = {},
  ): Promise<$Entity<Value> | null> {
    const isText = typeof value === "string";
    const text = isText ? value : stringify(value);
    if (!isText && text === "null") throw new TypeError(`${name}: null is not a unique value`);
    // A value such as a date is stored as a string, which is sent without quotes.
    const plain = !isText && text.startsWith('"') ? JSON.parse(text) : text;
    const path = withQuery(`/v1/entities/${this.#type}`, { [`unique.${name}`]: plain });
    const read = ({ body: { entities } }: Heard) =>
      Array.isArray(entities) ? (entities as unknown[]) : undefined;
    const found = await ask(this.#sender.servers.begin(options), { path }, { writes: false, read });
    // The holder of the string "7" comes before that of the number 7.
    const entity = found.at(isText ? 0 : -1) ?? null;
    const shape = entityShape(this.#sender, this.#type);
    return widen(entity, shape, this.#sender.schemas.records) as $Entity<Value> | null;
  }

  /**
   * Permanently erases an entity and its history. Returns false if it never existed. After
   * `Unknown`, call it again.
   */
  async erase(id: string, options: CallOptions = {}): Promise<boolean> {
    const path = `/v1/entities/${this.#type}/${segment(id)}`;
    const erased = eraseAt(this.#sender.servers, path, options);
    return (await unlessMissing("entity-not-found", erased)) ?? false;
  }
}

/** Finds the entities of a queryable type. */
export class $EntityReader<Value, Found> extends $QueryReader<
  Found,
  $Where<Found>,
  $Order<Found>,
  $Entity<Value>
> {
  readonly #unique: $Lookup<Value>;

  constructor(sender: Sender, type: string, shape: Shape) {
    super(sender, `/v1/entities/${type}`, shape, entityShape(sender, type));
    this.#unique = new $Lookup(sender, type);
  }

  /** Returns the entity that has this value in the `unique` constraint of this name, or null. */
  lookup(
    name: string,
    value: $Scalar | object,
    options?: CallOptions,
  ): Promise<$Entity<Value> | null> {
    return this.#unique.lookup(name, value, options);
  }

  /**
   * Permanently erases an entity and its history. Returns false if it never existed. After
   * `Unknown`, call it again.
   */
  erase(id: string, options?: CallOptions): Promise<boolean> {
    return this.#unique.erase(id, options);
  }
}
