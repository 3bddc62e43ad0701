// `atob` and `btoa`. There is no `DOMException`, so they throw an `Error` with the standard's name.
//
// Handlers can catch errors from this file and store them. Do not change their text or position.
(function () {
  "use strict";
  // How many characters are passed to a function at once. Arguments are on the stack.
  const CHUNK = 4096;

  const invalid = (message) => Object.assign(new Error(message), { name: "InvalidCharacterError" });
  const argument = (values) => {
    if (values.length === 0) {
      throw new TypeError("expected 1 argument, but got 0");
    }
    return `${values[0]}`;
  };

  return {
    atob(_) {
      const encoded = argument(arguments);
      let bytes;
      try {
        bytes = Uint8Array.fromBase64(encoded);
      } catch (error) {
        throw error instanceof SyntaxError ? invalid("the string is not valid Base64") : error;
      }
      let text = "";
      for (let at = 0; at < bytes.length; at += CHUNK) {
        text += Reflect.apply(String.fromCharCode, undefined, bytes.subarray(at, at + CHUNK));
      }
      return text;
    },

    btoa(_) {
      const text = argument(arguments);
      const bytes = new Uint8Array(text.length);
      for (let at = 0; at < text.length; at += 1) {
        const code = text.charCodeAt(at);
        if (code > 0xff) {
          throw invalid("the string has a character above U+00FF: encode it as UTF-8 first");
        }
        bytes[at] = code;
      }
      return bytes.toBase64();
    },
  };
});
