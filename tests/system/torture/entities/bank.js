// Accounts and wallets. model.py implements the same logic in Python: keep the two in sync.
const BUILD = 0; // replaced for each reload, so that responses identify the code that produced them
const amount = { type: "object", properties: { amount: { type: "integer", minimum: 0 } }, required: ["amount"] };

// A checksum of all commands so far, which reveals a missing, duplicated or reordered one.
const mix = (sum, text) => [...text].reduce((sum, letter) => (sum * 31 + letter.charCodeAt(0)) % 1000000007, sum);

function step(state, context, change) {
  state.balance = (state.balance ?? 0) + change;
  state.count = (state.count ?? 0) + 1;
  state.chain = mix(state.chain ?? 7, context.commandId);
  return { balance: state.balance, build: BUILD, count: state.count };
}

export const state = {
  type: "object",
  properties: { balance: { type: "integer", minimum: 0 } },
  required: ["balance"],
};
export const commands = {
  open: { creates: true, request: amount, handle: (state, request, context) => step(state, context, request.amount) },
  // Receives webhooks.
  notice: { creates: true, internal: true, handle: (state, { body }, context) => step(state, context, body.amount) },
  deposit: {
    creates: "if-missing",
    request: amount,
    handle: (state, request, context) => step(state, context, request.amount),
  },
  charge: {
    request: amount,
    handle(state, request, context) {
      if (state.balance < request.amount) {
        throw reject("insufficient_funds", "balance too low", { balance: state.balance });
      }
      return step(state, context, -request.amount);
    },
  },
  touch: { handle: (state, request, context) => step(state, context, 0) },
  // These two commands fail and must have no effect.
  leak: {
    handle(state) {
      state.balance -= 1000000;
      throw new Error("oops");
    },
  },
  broken: {
    handle(state) {
      state.balance = "none";
      return {};
    },
  },
};
