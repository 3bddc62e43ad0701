// Named like an entity type, with columns that are named like keywords and parameters.
export default {
  from: ["event"],
  columns: {
    type: "string", limit: "integer", from: "time", self: "json", a1: "number", a_1: "boolean",
    watch: "string", watch_document: "string",
  },
  scans: true,
  map: () => null,
};
