// An event with seats in categories, each numbered from 1. Released seats are sold again first.

/** @import { Event } from "./quokka" */

const price = { type: "integer", minimum: 0, maximum: 1_000_000, description: "integer cents" };
const seats = { type: "integer", minimum: 1, maximum: 100_000 };
const whole = { type: "integer", minimum: 0 };
const title = { type: "string", minLength: 1, maxLength: 200 };
const name = { type: "string", minLength: 1, maxLength: 50, description: "name of a category" };
const numbers = { type: "array", items: seats, description: "seat numbers" };
const left = { type: "object", properties: { free: whole }, required: ["free"] };
const unknown = { type: "object", properties: { category: name }, required: ["category"] };

export const state = {
  type: "object",
  properties: {
    title,
    categories: {
      type: "object",
      additionalProperties: {
        type: "object",
        properties: { price, seats, free: whole, returned: numbers },
        required: ["price", "seats", "free", "returned"],
        additionalProperties: false,
      },
    },
  },
  required: ["title", "categories"],
  additionalProperties: false,
};

// The caller chooses the category name, so inherited properties like "constructor" must not match.
/** @type {(state: Event.State, name: string) => Event.State["categories"][string]} */
function find(state, name) {
  if (!Object.hasOwn(state.categories, name)) throw reject("no_such_category", "the event has no such category", { category: name });
  return state.categories[name];
}

/** @type {Event.Commands} */
export const commands = {
  announce: {
    creates: true,
    request: {
      type: "object",
      properties: {
        title,
        categories: {
          type: "array",
          minItems: 1,
          maxItems: 50,
          items: { type: "object", properties: { name, price, seats }, required: ["name", "price", "seats"], additionalProperties: false },
        },
      },
      required: ["title", "categories"],
      additionalProperties: false,
    },
    handle(state, { title, categories }) {
      const entries = categories.map(({ name, price, seats }) => [name, { price, seats, free: seats, returned: [] }]);
      Object.assign(state, { title, categories: Object.fromEntries(entries) });
      return {};
    },
  },

  reserve: {
    internal: true,
    request: {
      type: "object",
      properties: { category: name, count: { type: "integer", minimum: 1, maximum: 10 } },
      required: ["category", "count"],
      additionalProperties: false,
    },
    response: { type: "object", properties: { category: name, seats: numbers, total: whole }, required: ["category", "seats", "total"] },
    rejects: { no_such_category: unknown, sold_out: left },
    handle(state, { category, count }) {
      const found = find(state, category);
      if (found.free < count) throw reject("sold_out", "there are not so many seats left", { free: found.free });
      let next = found.seats - found.free + found.returned.length + 1;
      const seats = found.returned.splice(0, count);
      while (seats.length < count) seats.push(next++);
      found.free -= count;
      return { category, seats, total: found.price * count };
    },
  },

  release: {
    internal: true,
    request: { type: "object", properties: { category: name, seats: numbers }, required: ["category", "seats"], additionalProperties: false },
    response: left,
    rejects: { no_such_category: unknown, not_sold: { type: "object", properties: { seats: numbers }, required: ["seats"] } },
    handle(state, { category, seats }) {
      const found = find(state, category);
      const next = found.seats - found.free + found.returned.length + 1;
      const areSold = seats.every((seat, at) => seat < next && !found.returned.includes(seat) && seats.indexOf(seat) === at);
      if (!areSold) throw reject("not_sold", "only seats that are sold can be given back", { seats });
      found.returned.push(...seats);
      found.free += seats.length;
      return { free: found.free };
    },
  },
};
