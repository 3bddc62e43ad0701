// A row that moves to another key whenever its member changes teams.
export default {
  from: ["member"],
  columns: { team: "string" },
  replace: true,
  map: ({ entity_id, state: { team } }) => ({ key: `${entity_id}:${team}`, set: { team } }),
};
