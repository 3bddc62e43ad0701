// A collection without a schema. It is named like the client's property for queries, and has
// commands and fields that are named like the methods of queries.

import { documents } from "quokka:documents";

const own = { reads: true, handle: (state) => state };

export const commands = { ...documents(), query: own, find: own, lookup: own };

export const query = {
  columns: { query: "string", field: "number", "$.key": "boolean", "a.b": "time", n: "integer" },
};
