// Money that came in for an order.

/** @import { Payment } from "./quokka" */

const order = { type: "string", minLength: 1, maxLength: 20 };
const amount = { type: "integer", minimum: 0, description: "whole cents" };
const payment = { type: "object", properties: { order, amount }, required: ["order", "amount"], additionalProperties: false };

export const state = payment;

/** @type {Payment.Commands} */
export const commands = {
  receive: {
    creates: true,
    request: payment,
    handle(state, request) {
      Object.assign(state, request);
      return {};
    },
  },
};
