// Schemas that are hard to express as types.

const int64 = { type: "integer", format: "int64" };
const kind = (name, more) => ({
  type: "object",
  properties: { kind: { const: name }, ...more },
  required: ["kind"],
});

export const state = {
  type: "object",
  $defs: {
    left: { type: "object", properties: { right: { $ref: "#/$defs/right" }, size: int64 } },
    right: { type: "object", properties: { left: { $ref: "#/$defs/left" } }, required: ["left"] },
    lists: { type: "array", items: { $ref: "#/$defs/lists" } },
  },
  properties: {
    parent: { $ref: "#" },
    children: { type: "array", items: { $ref: "#" } },
    left: { $ref: "#/$defs/left" },
    lists: { $ref: "#/$defs/lists" },
    anything: true,
    nothing: false,
    empty: { type: "object", additionalProperties: false },
    open: { type: "object", properties: { name: { type: "string" } }, additionalProperties: int64 },
    maps: { type: "object", additionalProperties: { type: "array", items: int64 } },
    pair: { type: "array", prefixItems: [{ type: "string" }, int64] },
    maybe: { type: ["integer", "null"], format: "uint64" },
    several: { type: ["string", "number", "boolean", "null"] },
    mixed: { enum: ["a", -1, 1.5, true, null, [1], { a: 1 }] },
    shape: { oneOf: [kind("dot"), kind("circle", { radius: int64 })] },
    both: { allOf: [kind("dot"), { properties: { size: int64 } }] },
  },
};

const echo = (schema) => ({
  creates: "if-missing",
  request: schema,
  response: schema,
  handle: (_, request) => request,
});

export const commands = {
  tree: echo(state),
  number: echo(int64),
  measures: echo({
    type: "object",
    properties: {
      weight: { type: ["number", "null"] },
      series: { type: "array", items: { type: "number" } },
      label: { type: "string" },
      extra: true,
    },
  }),
  nothing: echo({ type: "null" }),
  never: echo(false),
  rows: echo({ type: "array", items: kind("row") }),
  optional: echo({ ...kind("some"), type: ["object", "null"] }),
};

export const query = {};
