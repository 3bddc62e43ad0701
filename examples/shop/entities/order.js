// Tickets that a customer orders for an event. Amounts are integer cents.

/** @import { Order } from "./quokka" */

const customer = { type: "string", minLength: 1, maxLength: 20, description: "id of the customer" };
const event = { type: "string", minLength: 1, maxLength: 20, description: "id of the event" };
const total = { type: "integer", minimum: 0, maximum: 1_000_000_000 };

export const state = {
  type: "object",
  properties: { customer, event, total, status: { enum: ["placed", "paid", "cancelled"] } },
  required: ["customer", "event", "total", "status"],
  additionalProperties: false,
};

/** @type {(from: Order.State["status"], to: Order.State["status"]) => Order.Commands["pay"]} */
function move(from, to) {
  return {
    handle(state) {
      if (state.status !== from) throw reject(`not_${from}`, `the order is ${state.status}`);
      state.status = to;
      return { status: to };
    },
  };
}

/** @type {Order.Commands} */
export const commands = {
  place: {
    creates: true,
    request: { type: "object", properties: { customer, event, total }, required: ["customer", "event", "total"], additionalProperties: false },
    handle(state, { customer, event, total }) {
      Object.assign(state, { customer, event, total, status: "placed" });
      return { status: "placed" };
    },
  },
  pay: move("placed", "paid"),
  cancel: move("placed", "cancelled"),
};
