// Money for an order: taken by you (`receive`), or by the provider that [calls.provider] names (`charge`).
// The provider may answer late, twice or never. In the end the order has the money, or the customer has it back.

/** @import { Context, Payment } from "./quokka" */

const order = { type: "string", minLength: 1, maxLength: 20 };
const amount = { type: "integer", minimum: 0, description: "whole cents" };
const card = { type: "string", minLength: 1, maxLength: 200, description: "the provider's token for a card" };
const status = { enum: ["asked", "declined", "received", "refunding", "refunded", "unclear"], description: "where the provider was asked" };
const nothing = { type: ["object", "null"], additionalProperties: false };
const rejects = { not_a_task: { type: "null" } };

export const state = { type: "object", properties: { order, amount, status }, required: ["order", "amount"], additionalProperties: false };

/** @type {(context: Context<Payment.State>) => void} */
function mustBeFired(context) {
  if (!context.task) throw reject("not_a_task", "only quokka itself sends this");
}

// The provider gives back what it holds of this payment, so to ask twice does no harm.
// Both calls have one name: the newer one replaces the other, whose answer then counts no more.
/** @type {(state: Payment.State, context: Context<Payment.State>) => void} */
function giveBack(state, context) {
  state.status = "refunding";
  context.call("provider", { to: "provider", path: `/${context.entityId}/refund`, then: "refund_answered" });
}

// The provider says that it has taken the money, perhaps not for the first time.
/** @type {(state: Payment.State, context: Context<Payment.State>) => void} */
function taken(state, context) {
  if (state.status === "asked" || state.status === "declined") {
    state.status = "received";
    context.cancel("provider");
    context.schedule("settle", { in: 0, on: ["order", state.order], request: { payment: context.entityId, amount: state.amount } });
  } else if (state.status && state.status !== "received") {
    // The refund may have come before the charge.
    giveBack(state, context);
  }
}

/** @type {Payment.Commands} */
export const commands = {
  receive: {
    creates: true,
    request: { type: "object", properties: { order, amount }, required: ["order", "amount"], additionalProperties: false },
    handle(state, request) {
      Object.assign(state, request);
      return {};
    },
  },

  charge: {
    creates: true,
    request: { type: "object", properties: { order, amount, card }, required: ["order", "amount", "card"], additionalProperties: false },
    handle(state, { order, amount, card }, context) {
      Object.assign(state, { order, amount, status: "asked" });
      context.call("provider", { to: "provider", path: `/${context.entityId}/charge`, body: { amount, card }, then: "charge_answered" });
      return {};
    },
  },

  charge_answered: {
    rejects,
    /** @param {Context.Answer} answer */
    handle(state, answer, context) {
      mustBeFired(context);
      if (answer.failed === undefined && answer.status < 300) taken(state, context);
      else if (answer.status === 402 || answer.status === 422) state.status = "declined";
      // Given up, or refused unread: one of the tries may have taken the money all the same.
      else giveBack(state, context);
    },
  },

  // The provider's notice, which your server passes on.
  confirm: { request: nothing, handle: (state, request, context) => taken(state, context) },

  // The order has no use for the money.
  refund: {
    request: nothing,
    rejects,
    handle(state, request, context) {
      mustBeFired(context);
      giveBack(state, context);
    },
  },

  refund_answered: {
    rejects,
    /** @param {Context.Answer} answer */
    handle(state, answer, context) {
      mustBeFired(context);
      state.status = answer.failed === undefined && answer.status < 300 ? "refunded" : "unclear";
    },
  },
};
