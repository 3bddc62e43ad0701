// A document that grows to 1,000 entries, so that training covers large states and patches.

const entry = {
  type: "object",
  properties: { amount: { type: "integer" }, command: { type: "string" } },
  required: ["amount", "command"],
};

export const state = {
  type: "object",
  properties: { count: { type: "integer" }, entries: { type: "object", additionalProperties: entry } },
};

export const commands = {
  add: {
    creates: "if-missing",
    handle(state, request, context) {
      state.count = (state.count ?? 0) + 1;
      state.entries ??= {};
      state.entries[`entry-${state.count % 1000}`] = { amount: request.amount, command: context.commandId };
      return { count: state.count };
    },
  },
};
