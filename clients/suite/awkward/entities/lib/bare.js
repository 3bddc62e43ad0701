// No schema at all: for types of which only the name is awkward.
export const commands = {
  touch: { creates: "if-missing", handle() {} },
  look: { reads: true, handle: (state) => state },
};
