// The view that all adapters are written against.
export default {
  from: ["account"],
  columns: { owner: "string", balance: "integer" },
  indexes: [["owner", "balance"], ["balance"]],
  map({ entity_id, state }) {
    return { key: entity_id, set: { owner: state.owner ?? null, balance: state.balance } };
  },
};
