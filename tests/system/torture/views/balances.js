// One row for each account and wallet. It must match the log at the end of a run.
export default {
  from: ["account", "wallet"],
  columns: { balance: "integer", count: "integer", chain: "integer" },
  map({ entity_type, entity_id, state: { balance, count, chain } }) {
    return { key: `${entity_type}/${entity_id}`, set: { balance, count, chain } };
  },
};
