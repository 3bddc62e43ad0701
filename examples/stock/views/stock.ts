// Items by the pieces that are left.

import type { Item, View } from "../entities/quokka";

export default {
  from: ["item"],
  columns: { name: "string", pieces: "integer" },
  indexes: [["pieces"]],
  map: ({ entity_id, state }) => ({ key: entity_id, set: { name: state.name, pieces: state.pieces } }),
} satisfies View<Item.Event>;
