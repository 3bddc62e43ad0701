// `TextEncoder` and `TextDecoder`, for UTF-8 only.
//
// Handlers can catch errors from this file and store them. Do not change their text or position.
(function (host) {
  "use strict";
  const { encodeUtf8, decodeUtf8 } = host;
  const LABELS = "utf-8 utf8 unicode-1-1-utf-8 unicode11utf8 unicode20utf8 x-unicode20utf8";

  class TextEncoder {
    get encoding() {
      return "utf-8";
    }

    encode(text = "") {
      return encodeUtf8(`${text}`.toWellFormed());
    }

    encodeInto(text, destination) {
      if (!(destination instanceof Uint8Array)) {
        throw new TypeError("encodeInto takes a string and a Uint8Array");
      }
      // Every UTF-16 unit takes at least one byte. One more keeps the last pair together.
      const bytes = encodeUtf8(`${text}`.slice(0, destination.length + 1).toWellFormed());
      let written = Math.min(bytes.length, destination.length);
      while (written < bytes.length && (bytes[written] & 0xc0) === 0x80) {
        written -= 1;
      }
      let read = 0;
      for (let at = 0; at < written; at += 1) {
        read += bytes[at] >= 0xf0 ? 2 : (bytes[at] & 0xc0) === 0x80 ? 0 : 1;
      }
      destination.set(bytes.subarray(0, written));
      return { read, written };
    }
  }

  const bytesOf = (input) => {
    if (ArrayBuffer.isView(input)) {
      return new Uint8Array(input.buffer, input.byteOffset, input.byteLength);
    }
    if (input instanceof ArrayBuffer) {
      return new Uint8Array(input, 0, input.byteLength);
    }
    throw new TypeError("decode takes a typed array, a DataView or an ArrayBuffer");
  };

  class TextDecoder {
    #isFatal;
    #keepsBom;
    // The incomplete character at the end of a stream so far.
    #pending;
    #hasStarted = false;

    constructor(label = "utf-8", options = undefined) {
      if (!LABELS.split(" ").includes(`${label}`.trim().toLowerCase())) {
        throw new RangeError(`the encoding ${label} is not supported: only utf-8 is`);
      }
      this.#isFatal = Boolean(options?.fatal);
      this.#keepsBom = Boolean(options?.ignoreBOM);
    }

    get encoding() {
      return "utf-8";
    }

    get fatal() {
      return this.#isFatal;
    }

    get ignoreBOM() {
      return this.#keepsBom;
    }

    decode(input = new Uint8Array(), options = undefined) {
      const isLast = !options?.stream;
      let bytes = bytesOf(input);
      if (this.#pending !== undefined) {
        const joined = new Uint8Array(this.#pending.length + bytes.length);
        joined.set(this.#pending);
        joined.set(bytes, this.#pending.length);
        bytes = joined;
      }
      const hasStarted = this.#hasStarted;
      this.#pending = undefined;
      this.#hasStarted = false;
      let text = "";
      let at = 0;
      while (at < bytes.length) {
        const [chunk, end, isValid] = decodeUtf8(bytes, at, isLast);
        if (!isValid && this.#isFatal) {
          throw new TypeError("the data is not valid UTF-8");
        }
        if (end === at) {
          this.#pending = bytes.slice(at);
          break;
        }
        text += chunk;
        at = end;
      }
      this.#hasStarted = !isLast && (hasStarted || text !== "");
      return !hasStarted && !this.#keepsBom && text.startsWith("\ufeff") ? text.slice(1) : text;
    }
  }

  for (const { name, prototype } of [TextEncoder, TextDecoder]) {
    Object.defineProperty(prototype, Symbol.toStringTag, { value: name });
  }
  return { TextEncoder, TextDecoder };
});
