// The parts of JSON Schemas that the types share.

export const object = (properties: object) => ({ type: "object", properties, required: Object.keys(properties), additionalProperties: false });
export const name = { type: "string", minLength: 1, maxLength: 100 };
export const cents = { type: "integer", format: "int64", minimum: 0, description: "integer cents" };
