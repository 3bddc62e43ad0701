// A collection without a schema or annotations.

import { documents } from "quokka:documents";

export const commands = documents();
export const query = { columns: { "maker.city": "string" }, indexes: [["maker.city"]] };
