// Money that moves through bundles, timers and calls. Its sum is the same after every commit.
// A timer or call that completes twice adds a million.
function take(state, amount) {
  if (state.balance < amount) throw reject("insufficient_funds", "balance too low");
  state.balance -= amount;
}

export const commands = {
  open: {
    creates: true,
    handle(state, { amount, pad }) {
      Object.assign(state, { balance: amount, holds: {}, paying: {}, pad, level: LEVEL });
      Object.assign(state, { paid: 0, promised: 0, credited: 0 });
    },
  },
  charge: {
    handle(state, { amount }) {
      take(state, amount);
      return { amount, balance: state.balance };
    },
  },
  deposit: {
    handle(state, { amount }) {
      state.balance += amount;
      return { balance: state.balance };
    },
  },
  touch: {
    handle(state) {
      state.count = (state.count ?? 0) + 1;
      return { count: state.count };
    },
  },
  hold: {
    handle(state, { name, amount, ms, nonce }, context) {
      take(state, amount);
      state.holds[name] = (state.holds[name] ?? 0) + amount;
      context.schedule(name, { in: ms, run: "release", request: { nonce } });
    },
  },
  confirm: {
    handle(state, { name }, context) {
      if (!(name in state.holds)) throw reject("expired", "nothing is held");
      state.paid += state.holds[name];
      delete state.holds[name];
      context.cancel(name);
    },
  },
  release: {
    handle(state, request, { task }) {
      state.balance += state.holds[task.name] ?? 1e6;
      delete state.holds[task.name];
    },
  },
  promise: {
    handle(state, { to, amount, ms, nonce }, context) {
      take(state, amount);
      state.promised += amount;
      const request = { amount, nonce };
      context.schedule(`promise_${nonce}`, { in: ms, on: ["payer", to], run: "credit", request });
    },
  },
  credit: {
    handle(state, { amount }) {
      state.balance += amount;
      state.credited += amount;
    },
  },
  payout: {
    handle(state, { amount, nonce }, context) {
      const name = `payout_${nonce}`;
      take(state, amount);
      state.paying[name] = amount;
      context.call(name, { to: "provider", body: body(context, name, nonce), then: "settled" });
    },
  },
  settled: {
    handle(state, { status }, { task }) {
      state[status === 200 ? "paid" : "balance"] += state.paying[task.name] ?? 1e6;
      delete state.paying[task.name];
    },
  },
  aim: { handle: aim },
  unaim: { handle: unaim },
  note: { handle: note },
};
