// Accounts by owner and balance: the view that the benchmarks, tests and client guides use.
export default {
  from: ["account"],
  columns: { owner: "string", balance: "integer", vip: "boolean" },
  indexes: [["owner", "balance"], ["balance"]],
  search: ["owner"],
  map({ entity_id, state }) {
    return { key: entity_id, set: { owner: state.owner ?? null, balance: state.balance, vip: state.vip ?? false } };
  },
};
