// Makes `globalThis`, `self` and `global` return the scratch global. See scratch.rs.
//
// The prelude calls `install` right before it freezes the real global object, and clears `current`
// whenever it evaluates a module again. Handlers cannot reach the object that holds the two.
(function (names) {
  "use strict";
  const { create, defineProperty } = Object;
  const real = globalThis;
  const scratch = {
    current: undefined,
    install() {
      for (const name of names) {
        defineProperty(real, name, {
          get: () => (scratch.current ??= create(real)),
          // Libraries write `globalThis.self = globalThis`. On the frozen global, this throws.
          set(value) {
            const attributes = { writable: true, enumerable: true, configurable: true };
            defineProperty(this, name, { value, ...attributes });
          },
          enumerable: false,
        });
      }
      return real;
    },
  };
  return scratch;
});
