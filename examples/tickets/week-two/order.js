// Seats that a customer has reserved, until the order is paid or cancelled.

const id = { type: "string", minLength: 1, maxLength: 20 };
const category = { type: "string", minLength: 1, maxLength: 50 };
const seats = { type: "array", items: { type: "integer", minimum: 1 }, minItems: 1 };
const total = { type: "integer", minimum: 0, description: "whole cents" };
const placed = { customer: id, event: id, category, seats, total };
const members = Object.keys(placed);

export const state = {
  type: "object",
  properties: { ...placed, currency: { enum: ["EUR"] }, status: { enum: ["reserved", "paid", "cancelled"] } },
  required: [...members, "currency", "status"],
  additionalProperties: false,
};

export const reshape = [(state) => { state.currency = "EUR"; }];

function move(to) {
  return {
    handle(state) {
      if (state.status !== "reserved") throw reject("not_reserved", `the order is ${state.status}`, { status: state.status });
      state.status = to;
      return { category: state.category, seats: state.seats, total: state.total };
    },
  };
}

export const commands = {
  place: {
    creates: true,
    request: { type: "object", properties: placed, required: members, additionalProperties: false },
    handle(state, request) {
      Object.assign(state, request, { currency: "EUR", status: "reserved" });
      return { status: "reserved" };
    },
  },
  pay: move("paid"),
  cancel: move("cancelled"),
};
