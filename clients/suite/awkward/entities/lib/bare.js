// No schemas. For types that only test an awkward name.
export const commands = {
  touch: { creates: "if-missing", handle() {} },
  look: { reads: true, handle: (state) => state },
};
