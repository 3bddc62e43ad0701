// One row for each member, which deletion and erasure remove.
export default {
  from: ["member"],
  columns: { email: "string", team: "string" },
  totals: [{ by: ["team", "email"] }],
  map: ({ entity_id, state: { email, team } }) => ({ key: entity_id, set: { email, team } }),
};
