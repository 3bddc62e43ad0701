// A transaction `pay` writes the same events as a bundle of two `add`.
function add(state, amount) {
  state.balance = (state.balance ?? 0) + amount;
  return { balance: state.balance };
}

export const commands = {
  add: { creates: "if-missing", handle: (state, { amount }) => add(state, amount) },
  pay: {
    creates: "if-missing",
    uses: ["wallet.add"],
    handle(state, { to, amount }, context) {
      context.run("wallet", to, "add", { amount });
      return add(state, -amount);
    },
  },
  // Makes the state about 80 KB large.
  fill: {
    creates: true,
    handle(state) {
      state.items = Array.from({ length: 2000 }, (_, number) => ({ number, name: "an item's name" }));
    },
  },
};
