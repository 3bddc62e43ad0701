// A red packet: an amount that is split at random among users, first come, first served.

/** @import { RedPacket } from "./quokka" */

const user = { type: "string", minLength: 1, maxLength: 64, description: "the user who takes a share" };
const amount = { type: "integer", minimum: 1, maximum: 1_000_000_000_000, description: "integer cents" };
const count = { type: "integer", minimum: 1, maximum: 100_000, description: "number of shares" };
const whole = { type: "integer", minimum: 0 };

export const state = {
  type: "object",
  properties: {
    amount,
    count,
    amount_left: { ...whole, description: "remaining cents" },
    shares_left: { ...whole, description: "remaining shares" },
    taken: { type: "object", additionalProperties: amount, description: "cents by user" },
  },
  required: ["amount", "count", "amount_left", "shares_left", "taken"],
  additionalProperties: false,
};

// The next user's share: at least 1, at most twice the average of the remainder, and small enough
// that every later user can get 1. The last user gets the rest.
/** @type {(amountLeft: number, sharesLeft: number, context: { random(): number }) => number} */
function draw(amountLeft, sharesLeft, context) {
  if (sharesLeft === 1) return amountLeft;
  const most = Math.min(Math.floor((2 * amountLeft) / sharesLeft), amountLeft - (sharesLeft - 1));
  return 1 + Math.floor(context.random() * most);
}

/** @type {RedPacket.Commands} */
export const commands = {
  create: {
    creates: true,
    request: { type: "object", properties: { amount, count }, required: ["amount", "count"], additionalProperties: false },
    response: { type: "object", properties: { shares_left: whole }, required: ["shares_left"], additionalProperties: false },
    rejects: { amount_too_low: { type: "object", properties: { amount, count }, required: ["amount", "count"] } },
    handle(state, { amount, count }) {
      if (amount < count) throw reject("amount_too_low", "everyone must get at least 1", { amount, count });
      Object.assign(state, { amount, count, amount_left: amount, shares_left: count, taken: {} });
      return { shares_left: count };
    },
  },

  take: {
    request: { type: "object", properties: { user }, required: ["user"], additionalProperties: false },
    response: {
      type: "object",
      properties: { amount, shares_left: whole },
      required: ["amount", "shares_left"],
      additionalProperties: false,
    },
    rejects: {
      already_taken: { type: "object", properties: { amount }, required: ["amount"] },
      empty: { type: "object", properties: { count }, required: ["count"] },
    },
    handle(state, { user }, context) {
      // Users choose their names, so "constructor" and "__proto__" must work as ordinary keys.
      if (Object.hasOwn(state.taken, user)) {
        throw reject("already_taken", "this user has a share already", { amount: state.taken[user] });
      }
      if (state.shares_left === 0) throw reject("empty", "all shares are taken", { count: state.count });
      const share = draw(state.amount_left, state.shares_left, context);
      state.amount_left -= share;
      state.shares_left -= 1;
      Object.defineProperty(state.taken, user, { value: share, enumerable: true, writable: true, configurable: true });
      return { amount: share, shares_left: state.shares_left };
    },
  },
};
