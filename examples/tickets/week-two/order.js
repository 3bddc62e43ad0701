// Seats that a customer has reserved, until the order is paid or cancelled.

/** @import { Order, Reshape } from "./quokka" */

const id = { type: "string", minLength: 1, maxLength: 20 };
const category = { type: "string", minLength: 1, maxLength: 50 };
const seats = { type: "array", items: { type: "integer", minimum: 1 }, minItems: 1 };
const total = { type: "integer", minimum: 0, description: "whole cents" };
const placed = { customer: id, event: id, category, seats, total };
const members = Object.keys(placed);
const status = { enum: ["reserved", "paid", "cancelled"] };

export const state = {
  type: "object",
  properties: { ...placed, currency: { enum: ["EUR"] }, status },
  required: [...members, "currency", "status"],
  additionalProperties: false,
};

/** @type {Reshape} */
export const reshape = [(state) => { state.currency = "EUR"; }];

/** @type {(to: Order.State["status"]) => Order.Commands["pay"]} */
function move(to) {
  return {
    request: { type: ["object", "null"], additionalProperties: false },
    response: { type: "object", properties: { category, seats, total }, required: ["category", "seats", "total"] },
    rejects: { not_reserved: { type: "object", properties: { status }, required: ["status"] } },
    handle(state) {
      if (state.status !== "reserved") throw reject("not_reserved", `the order is ${state.status}`, { status: state.status });
      state.status = to;
      return { category: state.category, seats: state.seats, total: state.total };
    },
  };
}

/** @type {Order.Commands} */
export const commands = {
  place: {
    creates: true,
    request: { type: "object", properties: placed, required: members, additionalProperties: false },
    response: { type: "object", properties: { status }, required: ["status"] },
    handle(state, request) {
      Object.assign(state, request, { currency: "EUR", status: "reserved" });
      return { status: "reserved" };
    },
  },
  pay: move("paid"),
  cancel: move("cancelled"),
};
