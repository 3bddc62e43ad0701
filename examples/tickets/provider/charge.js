// A mock of the payment provider: one entity for each payment, served at /v1/entities/charge.

export const commands = {
  charge: {
    creates: "if-missing",
    handle(state, { amount, card }) {
      if (card === "empty") throw reject("declined", "the card is empty");
      // Every request gets status 500 until `wake` is sent.
      if (card === "slow" && !state.isAwake) throw new Error("no answer");
      state.holds = amount;
    },
  },
  refund: { creates: "if-missing", handle: (state) => void (state.holds = 0) },
  wake: { creates: "if-missing", handle: (state) => void (state.isAwake = true) },
};
