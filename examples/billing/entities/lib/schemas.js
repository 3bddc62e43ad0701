// Money is integer cents. The format int64 makes it a `BigInt` in handlers, so sums are exact.
export const cents = { type: "integer", format: "int64" };
export const text = { type: "string", minLength: 1, maxLength: 200 };
export const byDay = { type: "object", additionalProperties: cents, description: "by local date" };

/** @type {(required: object, optional?: object) => object} */
export const object = (required, optional = {}) => ({
  type: "object",
  properties: { ...required, ...optional },
  required: Object.keys(required),
  additionalProperties: false,
});
