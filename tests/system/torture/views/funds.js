// One row for each payer. A client follows a query of this view.
export default {
  from: ["payer"],
  columns: { balance: "integer" },
  indexes: [["balance"]],
  totals: [{ sum: ["balance"] }],
  map: ({ entity_id, state }) => ({ key: entity_id, set: { balance: state.balance } }),
};
