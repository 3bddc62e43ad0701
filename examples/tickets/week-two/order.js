// A customer's reserved seats, until the order is paid, is cancelled or expires after ten minutes.

/** @import { Order, Reshape } from "./quokka" */

const id = { type: "string", minLength: 1, maxLength: 20 };
const category = { type: "string", minLength: 1, maxLength: 50 };
const seats = { type: "array", items: { type: "integer", minimum: 1 }, minItems: 1 };
const total = { type: "integer", minimum: 0, description: "integer cents" };
const placed = { customer: id, event: id, category, seats, total };
const members = Object.keys(placed);
const status = { enum: ["reserved", "paid", "cancelled", "expired"] };
const nothing = { type: ["object", "null"], additionalProperties: false };
const rejects = { not_reserved: { type: "object", properties: { status }, required: ["status"] } };

export const state = {
  type: "object",
  properties: { ...placed, currency: { enum: ["EUR"] }, status, payment: id },
  required: [...members, "currency", "status"],
  additionalProperties: false,
};

/** @type {Reshape} */
export const reshape = { currency: (state) => { state.currency = "EUR"; } };

/** @type {(state: Order.State) => void} */
function mustBeReserved({ status }) {
  if (status !== "reserved") throw reject("not_reserved", `the order is ${status}`, { status });
}

/** @type {(to: Order.State["status"]) => Order.Commands["pay"]} */
function move(to) {
  return {
    request: nothing,
    response: { type: "object", properties: { category, seats, total }, required: ["category", "seats", "total"] },
    rejects,
    handle(state, request, context) {
      mustBeReserved(state);
      state.status = to;
      context.cancel("expire");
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
    handle(state, request, context) {
      Object.assign(state, request, { currency: "EUR", status: "reserved" });
      context.schedule("expire", { in: "10m" });
      return { status: "reserved" };
    },
  },
  pay: move("paid"),
  cancel: move("cancelled"),

  due: {
    reads: true,
    request: nothing,
    response: { type: "object", properties: { total }, required: ["total"] },
    rejects,
    handle(state) {
      mustBeReserved(state);
      return { total: state.total };
    },
  },

  expire: {
    request: nothing,
    rejects,
    handle(state, request, context) {
      mustBeReserved(state);
      state.status = "expired";
      context.schedule("release", { in: 0, on: ["event", state.event], request: { category: state.category, seats: state.seats } });
    },
  },

  // A payment reports that the provider has collected money. The order keeps or refunds it.
  settle: {
    internal: true,
    request: { type: "object", properties: { payment: id, amount: total }, required: ["payment", "amount"], additionalProperties: false },
    handle(state, { payment, amount }, context) {
      if (state.status === "reserved" && amount === state.total) {
        Object.assign(state, { status: "paid", payment });
        context.cancel("expire");
      } else {
        // A timer name per payment, so that a second refund does not replace the first.
        context.schedule(`refund_${context.version}`, { in: 0, on: ["payment", payment], run: "refund" });
      }
    },
  },
};
