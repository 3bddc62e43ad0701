// Holds a unique value. To the checker, that is an empty list which a claim or a release ends.
export const unique = { name: (state) => state.name };

export const commands = {
  claim: {
    creates: true,
    handle(state, { value }) {
      state.name = value;
      return [];
    },
  },
  drop: {
    handle(state, request, context) {
      context.delete();
      return [];
    },
  },
};
