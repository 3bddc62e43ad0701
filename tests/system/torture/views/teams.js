// Rows that several members write to. Deletion and erasure rebuild them from the other members.
export default {
  from: ["member"],
  columns: { last: "string" },
  map({ entity_id, version, command, state }) {
    if (command === "RESHAPED") return null;
    return { key: state.team, set: { last: `${entity_id}:${version}` } };
  },
};
