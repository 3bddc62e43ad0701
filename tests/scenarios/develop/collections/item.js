// A collection without a schema, with a command of its own.

/** @import { Item } from "./quokka" */
import { documents } from "quokka:documents";

/** @type {Item.Commands} */
export const commands = {
  ...documents(),
  restock: { handle(state, { count }) { state.stock = (state.stock ?? 0) + count; } },
};

/** @type {Item.Query} */
export const query = { columns: { stock: "integer" }, indexes: [["stock", "committed_at"]] };
