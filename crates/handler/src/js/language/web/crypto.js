// The global `crypto`. Its bytes are derived from the command, so they are the same in a replay.
//
// Handlers can catch errors from this file and store them. Do not change their text or position.
(function (host) {
  "use strict";
  const { randomBytes, randomUuid } = host;
  const BYTES_MAX = 65536;
  const typedArray = Object.getPrototypeOf(Uint8Array.prototype);
  const { get: typeName } = Object.getOwnPropertyDescriptor(typedArray, Symbol.toStringTag);
  const failure = (name, message) => Object.assign(new Error(message), { name });

  const crypto = {
    randomUUID: () => randomUuid(),

    getRandomValues(array) {
      const type = Reflect.apply(typeName, array, []);
      if (type === undefined || type.startsWith("Float")) {
        throw failure("TypeMismatchError", "getRandomValues takes a typed array of integers");
      }
      const { buffer, byteOffset, byteLength } = array;
      if (byteLength > BYTES_MAX) {
        throw failure("QuotaExceededError", `getRandomValues fills at most ${BYTES_MAX} bytes`);
      }
      new Uint8Array(buffer, byteOffset, byteLength).set(randomBytes(byteLength));
      return array;
    },
  };
  Object.defineProperty(crypto, Symbol.toStringTag, { value: "Crypto" });
  return { crypto };
});
