// The keys depend on a migration, and all users write to the row `latest`.
export default {
  from: ["user"],
  columns: { contact: "string" },
  map: ({ version, state }) => [
    { key: `${state.contact.email}/${version}`, set: {} },
    { key: "latest", set: { contact: state.contact.email } },
  ],
};
