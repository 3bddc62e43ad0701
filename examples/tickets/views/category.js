// What is left of each event, by category: one document for each, though an event is one entity.

/** @import { Event, View } from "../entities/quokka" */

/** @type {View<Event.Event>} */
export default {
  from: ["event"],
  columns: { event: "string", title: "string", category: "string", price: "integer", free: "integer" },
  indexes: [["event", "price"]],
  search: ["title"],
  map({ entity_id, state }) {
    const categories = Object.entries(state.categories);
    return categories.map(([category, { price, free }]) => ({ key: `${entity_id}/${category}`, set: { event: entity_id, title: state.title, category, price, free } }));
  },
};
