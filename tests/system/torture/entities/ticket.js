// Open tickets must never be deleted. Each migration renames the field that says so.
const STATUS = `status${LEVEL}`;
function rename(state, level) {
  state[`status${level + 1}`] = state[`status${level}`];
  delete state[`status${level}`];
}
export const commands = {
  put: {
    creates: "if-missing",
    handle(state, { is_open }) {
      state[STATUS] = is_open ? "open" : "closed";
      state.is_open = is_open;
      state.created_at = is_open ? Date.now() - 3_600_000 : null;
      state.until = is_open ? Date.now() + 30 * 86_400_000 : null;
    },
  },
  purge: {
    handle(state, { name }, context) {
      context.each(name, { type: "ticket", where: { [STATUS]: { $ne: "open" } }, run: "remove" });
    },
  },
  remove: { handle: (state, request, context) => context.delete() },
};
export const expires = (state) => state[EXPIRES_AT];
