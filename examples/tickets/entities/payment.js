// A payment for an order, collected by you (`receive`) or by the provider in [calls.provider]
// (`charge`). The provider may respond late, twice or never. In the end, either the order has the
// money or the customer is refunded.

/** @import { Context, Payment } from "./quokka" */

export const id = { maxLength: 40 };

const order = { type: "string", pattern: "^[0-9A-Za-z_-]{1,40}$" };
const amount = { type: "integer", minimum: 0, description: "integer cents" };
const card = { type: "string", minLength: 1, maxLength: 200, description: "the provider's token for a card" };
const status = { enum: ["asked", "declined", "received", "refunding", "refunded", "unclear"], description: "set if the provider was called" };
const nothing = { type: ["object", "null"], additionalProperties: false };

export const state = { type: "object", properties: { order, amount, status }, required: ["order", "amount"], additionalProperties: false };

// The provider refunds whatever it holds for this payment, so asking twice is harmless.
// Both calls use the same name, so the newer one replaces the older, whose response is ignored.
/** @type {(state: Payment.State, context: Context<Payment.State>) => void} */
function giveBack(state, context) {
  state.status = "refunding";
  context.call("provider", { to: "provider", path: `/${context.entityId}/refund`, then: "refund_answered" });
}

/** @type {(state: Payment.State, context: Context<Payment.State>) => void} */
function settle({ order, amount }, context) {
  context.run("order", order, "settle", { payment: context.entityId, amount });
}

// The provider reports that it has collected the money, possibly not for the first time.
/** @type {(state: Payment.State, context: Context<Payment.State>) => void} */
function taken(state, context) {
  if (state.status === "asked" || state.status === "declined") {
    try {
      settle(state, context);
    } catch {
      // The order has rejected the money, for example because it has expired.
      return giveBack(state, context);
    }
    state.status = "received";
    context.cancel("provider");
  } else if (state.status && state.status !== "received") {
    // The refund may have reached the provider before the charge.
    giveBack(state, context);
  }
}

/** @type {Payment.Commands} */
export const commands = {
  // Records the payment only if the order accepts it.
  receive: {
    uses: ["order.settle"],
    creates: true,
    request: { type: "object", properties: { order, amount }, required: ["order", "amount"], additionalProperties: false },
    handle(state, request, context) {
      settle(Object.assign(state, request), context);
      return {};
    },
  },

  charge: {
    internal: true,
    creates: true,
    request: { type: "object", properties: { order, amount, card }, required: ["order", "amount", "card"], additionalProperties: false },
    handle(state, { order, amount, card }, context) {
      Object.assign(state, { order, amount, status: "asked" });
      context.call("provider", { to: "provider", path: `/${context.entityId}/charge`, body: { amount, card }, then: "charge_answered" });
      return {};
    },
  },

  charge_answered: {
    internal: true,
    uses: ["order.settle"],
    /** @param {Context.Answer} answer */
    handle(state, answer, context) {
      if (answer.failed === undefined && answer.status < 300) taken(state, context);
      else if (answer.status === 402 || answer.status === 422) state.status = "declined";
      // The call failed for another reason, but an earlier attempt may have collected the money.
      else giveBack(state, context);
    },
  },

  // The provider's notification, which your server forwards.
  confirm: {
    uses: ["order.settle"],
    request: nothing,
    handle: (state, request, context) => taken(state, context),
  },

  refund_answered: {
    internal: true,
    /** @param {Context.Answer} answer */
    handle(state, answer) {
      state.status = answer.failed === undefined && answer.status < 300 ? "refunded" : "unclear";
    },
  },
};
