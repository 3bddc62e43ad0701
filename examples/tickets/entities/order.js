// A customer's reserved seats, until the order is paid, is cancelled or expires after ten minutes.
// Every command is internal: only customers, payments and the timer change an order.

/** @import { Order } from "./quokka" */

export const id = { maxLength: 40 };

const reference = { type: "string", minLength: 1, maxLength: 40 };
const category = { type: "string", minLength: 1, maxLength: 50 };
const seats = { type: "array", items: { type: "integer", minimum: 1 }, minItems: 1 };
const total = { type: "integer", minimum: 0, description: "integer cents" };
const placed = { customer: reference, event: reference, category, seats, total };
const members = Object.keys(placed);
const status = { enum: ["reserved", "paid", "cancelled", "expired"] };
const nothing = { type: ["object", "null"], additionalProperties: false };
const rejects = { not_reserved: { type: "object", properties: { status }, required: ["status"] } };

export const state = {
  type: "object",
  properties: { ...placed, status, payment: reference },
  required: [...members, "status"],
  additionalProperties: false,
};

/** @type {(state: Order.State) => void} */
function mustBeReserved({ status }) {
  if (status !== "reserved") throw reject("not_reserved", `the order is ${status}`, { status });
}

// A transaction that closes the order and returns its seats to the event.
/** @type {(to: "cancelled" | "expired") => Order.Commands["cancel"]} */
function close(to) {
  return {
    internal: true,
    uses: ["event.release"],
    request: nothing,
    rejects,
    handle(state, request, context) {
      mustBeReserved(state);
      state.status = to;
      context.cancel("expire");
      const { event, category, seats } = state;
      context.run("event", event, "release", { category, seats });
    },
  };
}

/** @type {Order.Commands} */
export const commands = {
  place: {
    internal: true,
    creates: true,
    request: { type: "object", properties: placed, required: members, additionalProperties: false },
    response: { type: "object", properties: { status }, required: ["status"] },
    handle(state, request, context) {
      Object.assign(state, request, { status: "reserved" });
      context.schedule("expire", { in: "10m" });
      return { status: "reserved" };
    },
  },
  cancel: close("cancelled"),
  expire: close("expired"),

  // Accepts the money of a payment.
  settle: {
    internal: true,
    request: {
      type: "object",
      properties: { payment: reference, amount: total },
      required: ["payment", "amount"],
      additionalProperties: false,
    },
    rejects: { ...rejects, wrong_amount: { type: "object", properties: { total } } },
    handle(state, { payment, amount }, context) {
      mustBeReserved(state);
      if (amount !== state.total) {
        throw reject("wrong_amount", "the order has a different total", { total: state.total });
      }
      Object.assign(state, { status: "paid", payment });
      context.cancel("expire");
    },
  },
};
