// Copies the fields of a request into the state.
export const commands = {
  make: { creates: true, handle: (state, request) => void Object.assign(state, request) },
  set: { creates: "if-missing", handle: (state, request) => void Object.assign(state, request) },
  add: { handle: (state) => (state.cents === undefined ? (state.euros += 1) : (state.cents += 100)) },
  refuse: {
    handle(state, request, context) {
      context.delete();
      throw reject("no", "no");
    },
  },
  remove: { handle: (state, request, context) => context.delete() },
  look: {
    reads: true,
    creates: "if-missing",
    handle(state, request, context) {
      if (state.blocked) throw reject("blocked", "blocked");
      if (request === "delete") context.delete();
      state.dropped = true;
      return state.name;
    },
  },
};
