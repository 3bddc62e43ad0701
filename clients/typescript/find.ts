// The types of `find`, which sends filters in the syntax of MongoDB.

/** The conditions on a field. For an array, one element must meet each of them. */
export interface $Operators<Value> {
  readonly $eq?: Value | readonly Value[] | null;
  readonly $ne?: Value | readonly Value[] | null;
  readonly $gt?: Value;
  readonly $gte?: Value;
  readonly $lt?: Value;
  readonly $lte?: Value;
  readonly $in?: readonly (Value | null)[];
  readonly $nin?: readonly (Value | null)[];
  readonly $all?: readonly Value[];
  readonly $exists?: boolean;
  readonly $size?: number;
  readonly $elemMatch?: $Operators<Value>;
  readonly $not?: $Operators<Value>;
}

/** A filter on these fields. A path that starts with `$.` is not type-checked. */
export type $Filter<Found> = {
  readonly [Name in keyof Found]?: unknown extends Found[Name]
    ? unknown
    : Found[Name] | $Operators<Found[Name] & {}>;
} & {
  readonly $and?: readonly $Filter<Found>[];
  readonly $or?: readonly $Filter<Found>[];
  readonly $nor?: readonly $Filter<Found>[];
};

/** Why a result may not be what the query meant. */
export interface $Warning {
  readonly code: string;
  readonly field: string | null;
  readonly message: string;
}

/** One page of results. */
export interface $ResultPage<Result, Found, Name extends keyof Found> {
  readonly items: Result[];
  /** The most frequent values among all matches. */
  readonly facets: { readonly [By in Name]: { value: Found[By] & {}; count: number }[] };
  readonly warnings: $Warning[];
  /** Pass it as `cursor` for the next page. It is null after the last. */
  readonly next: string | null;
}

/** Throws if a filter has a value that JSON would drop. */
export function $checkFilter(value: unknown, name: string): void {
  if (value === undefined) {
    throw new TypeError(`${name} cannot be compared with ${value}: pass a value, or omit it`);
  }
  if (typeof value !== "object" || value === null) return;
  for (const [key, part] of Object.entries(value)) $checkFilter(part, key);
}
