// Documents that are large enough to be stored as changes.
export const commands = {
  add: {
    creates: "if-missing",
    handle(state, text) {
      if (text === "no") throw reject("no", "not this one");
      state.filler ??= "x".repeat(1000);
      (state.lines ??= []).push(text);
      state.count = state.lines.length;
      return state.count;
    },
  },
};
