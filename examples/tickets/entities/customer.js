// A customer. `buy`, `pay` and `cancel` are transactions that start here, so a customer's token
// needs permissions only for this entity.

/** @import { Context, Customer } from "./quokka" */

const text = { type: "string", maxLength: 200 };
const email = { type: "string", maxLength: 254, pattern: "^[^@]+@[^@]+$" };
const event = { type: "string", pattern: "^[0-9A-Za-z_-]{1,20}$", description: "id of an event" };
const order = { type: "string", pattern: "^[0-9A-Za-z_-]{1,40}$", description: "id of an order" };
const category = { type: "string", minLength: 1, maxLength: 50 };
const count = { type: "integer", minimum: 1, maximum: 10 };
const card = { type: "string", minLength: 1, maxLength: 200, description: "the provider's token" };
const seats = { type: "array", items: { type: "integer" } };
const total = { type: "integer", description: "integer cents" };

export const state = {
  type: "object",
  properties: { name: text, email },
  required: ["name", "email"],
  additionalProperties: false,
};

// An id for a new order or payment. It is unique, because each command has its own version.
/** @type {(context: Context<Customer.State>) => string} */
const newId = (context) => `${context.entityId}-${context.version}`;

// The client chooses the id, and callees run without a permission check, so check the owner here.
/** @param {string} id @param {Context<Customer.State>} context */
function ownOrder(id, context) {
  const found = context.read("order", id);
  if (found?.customer !== context.entityId) throw reject("no_such_order", "you have no such order");
  return found;
}

/** @type {Customer.Commands} */
export const commands = {
  register: {
    creates: true,
    request: { type: "object", properties: { name: text, email }, required: ["name", "email"], additionalProperties: false },
    handle(state, { name, email }) {
      Object.assign(state, { name, email });
      return {};
    },
  },
  change_email: {
    request: { type: "object", properties: { email }, required: ["email"], additionalProperties: false },
    handle(state, { email }) {
      state.email = email;
      return {};
    },
  },

  // Reserves seats and places an order for them. The event chooses the seats and the price.
  buy: {
    uses: ["event.reserve", "order.place"],
    request: {
      type: "object",
      properties: { event, category, count },
      required: ["event", "category", "count"],
      additionalProperties: false,
    },
    response: {
      type: "object",
      properties: { order, seats, total },
      required: ["order", "seats", "total"],
    },
    rejects: {},
    handle(state, { event, category, count }, context) {
      const { seats, total } = context.run("event", event, "reserve", { category, count });
      const [order, customer] = [newId(context), context.entityId];
      context.run("order", order, "place", { customer, event, category, seats, total });
      return { order, seats, total };
    },
  },

  // Starts a card payment of the order's total. The order is paid once the provider has the money.
  pay: {
    uses: ["order", "payment.charge"],
    request: {
      type: "object",
      properties: { order, card },
      required: ["order", "card"],
      additionalProperties: false,
    },
    response: {
      type: "object",
      properties: { payment: { type: "string" } },
      required: ["payment"],
    },
    rejects: { no_such_order: true, not_reserved: true },
    handle(state, { order, card }, context) {
      const { status, total } = ownOrder(order, context);
      if (status !== "reserved") throw reject("not_reserved", `the order is ${status}`, { status });
      const payment = newId(context);
      context.run("payment", payment, "charge", { order, amount: total, card });
      return { payment };
    },
  },

  cancel: {
    uses: ["order", "order.cancel"],
    request: {
      type: "object",
      properties: { order },
      required: ["order"],
      additionalProperties: false,
    },
    rejects: { no_such_order: true },
    handle(state, { order }, context) {
      ownOrder(order, context);
      context.run("order", order, "cancel");
      return {};
    },
  },
};
