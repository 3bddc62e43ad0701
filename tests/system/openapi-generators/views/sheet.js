// A view with as many columns as possible.
const names = Array.from({ length: 100 }, (_, at) => `f${at}`);

export default {
  from: ["product"],
  columns: Object.fromEntries(names.map((name) => [name, "string"])),
  indexes: [["f99"]],
  map: ({ entity_id, state }) => ({ key: entity_id, set: { f99: state.f99 ?? null } }),
};
