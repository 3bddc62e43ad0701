// One row for each event, so that a later event cannot hide a missing one.
export default {
  from: ["payer", "member"],
  columns: { command: "string" },
  totals: [{ by: ["command"] }],
  map: ({ entity_id, version, command }) => ({ key: `${entity_id}:${version}`, set: { command } }),
};
