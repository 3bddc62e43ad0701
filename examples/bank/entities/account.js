// A bank account. Amounts are integer cents, and the format int64 makes them `BigInt` here, so sums
// are exact beyond 2^53. In requests, responses and stored states they are plain JSON integers.

/** @import { Account } from "./quokka" */

// The maximum balance, in cents.
const BALANCE_MAX = 1_000_000_000_000_000_000n;

// The overdraft limit of a vip account: 1,000.00.
const VIP_OVERDRAFT = 100_000n;

const cents = { type: "integer", format: "int64", minimum: 1, maximum: 1_000_000_000_000, description: "integer cents" };
const balance = { type: "integer", format: "int64", minimum: -VIP_OVERDRAFT, maximum: BALANCE_MAX, description: "integer cents; below zero only for vip accounts" };
const owner = { type: "string", minLength: 1, maxLength: 200, description: "the account holder" };
const vip = { type: "boolean", description: "whether the balance may go below zero" };

export const state = {
  type: "object",
  properties: { balance, owner, vip },
  required: ["balance"],
  additionalProperties: false,
};

const amountRequest = { type: "object", properties: { amount: cents }, required: ["amount"], additionalProperties: false };
const balanceResponse = { type: "object", properties: { balance }, required: ["balance"], additionalProperties: false };
const tooHigh = { type: "object", properties: { balance, balance_max: balance }, required: ["balance", "balance_max"] };

/** @type {(state: Partial<Account.State>, amount: bigint) => { balance: bigint }} */
function add(state, amount) {
  const sum = (state.balance ?? 0n) + amount;
  if (sum > BALANCE_MAX) {
    throw reject("balance_too_high", "the account would hold more than an account may", { balance: state.balance ?? 0n, balance_max: BALANCE_MAX });
  }
  state.balance = sum;
  return { balance: sum };
}

/** @type {(state: Account.State, amount: bigint) => { balance: bigint }} */
function subtract(state, amount) {
  const lowest = state.vip ? -VIP_OVERDRAFT : 0n;
  if (state.balance - amount < lowest) {
    throw reject("insufficient_funds", "balance too low", { balance: state.balance });
  }
  state.balance -= amount;
  return { balance: state.balance };
}

/** @type {Account.Commands} */
export const commands = {
  // Opens an account. All fields are optional, and so is the request itself.
  open: {
    creates: true,
    request: {
      type: ["object", "null"],
      properties: { amount: { ...cents, minimum: 0 }, owner, vip },
      additionalProperties: false,
    },
    response: balanceResponse,
    rejects: {},
    handle(state, request) {
      const { amount = 0n, owner, vip } = request ?? {};
      if (owner !== undefined) state.owner = owner;
      if (vip !== undefined) state.vip = vip;
      return add(state, amount);
    },
  },

  // Adds money. The first deposit opens the account if it does not exist.
  deposit: {
    creates: "if-missing",
    request: amountRequest,
    response: balanceResponse,
    rejects: { balance_too_high: tooHigh },
    handle(state, request) {
      return add(state, request.amount);
    },
  },

  // Withdraws money if the balance allows it. A rejection is recorded like any other response.
  charge: {
    request: amountRequest,
    response: balanceResponse,
    rejects: { insufficient_funds: balanceResponse },
    handle(state, request) {
      return subtract(state, request.amount);
    },
  },

  // Moves money to another account. It is a transaction: both accounts change, or neither does.
  transfer: {
    uses: ["account.receive"],
    request: {
      type: "object",
      properties: { to: { type: "string", pattern: "^[0-9A-Za-z_-]{1,20}$" }, amount: cents },
      required: ["to", "amount"],
      additionalProperties: false,
    },
    response: balanceResponse,
    rejects: { insufficient_funds: balanceResponse },
    handle(state, { to, amount }, context) {
      const response = subtract(state, amount);
      context.run("account", to, "receive", { amount });
      return response;
    },
  },

  // The other half of a transfer. Its rejection reaches the sender, so it reveals no balance.
  receive: {
    internal: true,
    request: amountRequest,
    response: balanceResponse,
    rejects: { recipient_full: true },
    handle(state, { amount }) {
      if (state.balance + amount > BALANCE_MAX) {
        throw reject("recipient_full", "the recipient's account cannot hold this amount");
      }
      return add(state, amount);
    },
  },
};
