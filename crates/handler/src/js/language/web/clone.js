// `structuredClone`. Unlike the standard, it copies a Proxy like the object or array that it
// imitates: a large state is a Proxy, and must behave like a small one.
//
// Handlers can catch errors from this file and store them. Do not change their text or position.
(function () {
  "use strict";
  const { apply } = Reflect;
  const { defineProperty, getOwnPropertyDescriptor, getPrototypeOf, hasOwn, keys } = Object;
  const real = globalThis;
  const getter = (prototype, name) => getOwnPropertyDescriptor(prototype, name).get;
  const typeName = getter(getPrototypeOf(Uint8Array.prototype), Symbol.toStringTag);
  const bufferLength = getter(ArrayBuffer.prototype, "byteLength");
  const { getTime } = Date.prototype;

  const ERRORS = [EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError];
  // Objects with hidden contents, which a copy of their properties would silently lose.
  const OPAQUE = new RegExp(
    "^(Promise|Symbol|Weak(Map|Set)|(Async)?Generator|.* Iterator|Iterator Helper|" +
      "URL|URLSearchParams|Text(En|De)coder|Crypto)$",
  );

  const refuse = (what) => {
    throw Object.assign(new Error(`${what} cannot be cloned`), { name: "DataCloneError" });
  };
  // A built-in method throws on an object of another type, whatever its prototype is.
  const accepts = (method, value) => {
    try {
      apply(method, value, []);
      return true;
    } catch {
      return false;
    }
  };
  const hidden = (object, name, value) =>
    defineProperty(object, name, { value, writable: true, configurable: true });

  const copyProperties = (value, copy, copies) => {
    copies.set(value, copy);
    for (const key of keys(value)) {
      // A getter may have deleted it.
      if (!hasOwn(value, key)) {
        continue;
      }
      const member = clone(value[key], copies);
      if (key in copy) {
        // An assignment would reach the frozen prototype.
        defineProperty(hidden(copy, key, member), key, { enumerable: true });
      } else {
        copy[key] = member;
      }
    }
    return copy;
  };

  const copyBuffer = (buffer) => {
    if (buffer.detached) {
      refuse("a detached ArrayBuffer");
    }
    const { byteLength, maxByteLength, resizable } = buffer;
    const copy = new ArrayBuffer(byteLength, resizable ? { maxByteLength } : undefined);
    new Uint8Array(copy).set(new Uint8Array(buffer));
    return copy;
  };

  const copyView = (view, copies) => {
    const [type, buffer] = [apply(typeName, view, []), clone(view.buffer, copies)];
    return type === undefined
      ? new DataView(buffer, view.byteOffset, view.byteLength)
      : new real[type](buffer, view.byteOffset, view.length);
  };

  const copyError = (error, copies) => {
    const copy = new (ERRORS.find(({ name }) => name === error.name) ?? Error)();
    copies.set(error, copy);
    if (hasOwn(error, "message")) {
      hidden(copy, "message", `${error.message}`);
    }
    if (hasOwn(error, "cause")) {
      hidden(copy, "cause", clone(error.cause, copies));
    }
    return hidden(copy, "stack", typeof error.stack === "string" ? error.stack : undefined);
  };

  const copyMap = (map, copies) => {
    const copy = new Map();
    copies.set(map, copy);
    for (const [key, value] of [...apply(Map.prototype.entries, map, [])]) {
      copy.set(clone(key, copies), clone(value, copies));
    }
    return copy;
  };

  const copySet = (set, copies) => {
    const copy = new Set();
    copies.set(set, copy);
    for (const value of [...apply(Set.prototype.values, set, [])]) {
      copy.add(clone(value, copies));
    }
    return copy;
  };

  // Each type with a method that recognizes it, and a function that copies it.
  const TYPES = [
    [Date.prototype, getTime, (date) => new Date(apply(getTime, date, []))],
    [Map.prototype, getter(Map.prototype, "size"), copyMap],
    [Set.prototype, getter(Set.prototype, "size"), copySet],
    [RegExp.prototype, getter(RegExp.prototype, "source"), (it) => new RegExp(it.source, it.flags)],
    [ArrayBuffer.prototype, bufferLength, copyBuffer],
    ...[Boolean, Number, String, BigInt].map(({ prototype }) => [
      prototype,
      prototype.valueOf,
      (boxed) => Object(apply(prototype.valueOf, boxed, [])),
    ]),
  ];

  const copyInstance = (value, copies) => {
    if (ArrayBuffer.isView(value)) {
      return copyView(value, copies);
    }
    if (Error.isError(value)) {
      return copyError(value, copies);
    }
    for (const [prototype, method, copy] of TYPES) {
      if (prototype.isPrototypeOf(value) && accepts(method, value)) {
        return copy(value, copies);
      }
    }
    const tag = value[Symbol.toStringTag];
    if (typeof tag === "string" && OPAQUE.test(tag)) {
      refuse(`an object of type ${tag}`);
    }
    return copyProperties(value, {}, copies);
  };

  const clone = (value, copies) => {
    if (typeof value === "function" || typeof value === "symbol") {
      refuse(`a ${typeof value}`);
    }
    if (typeof value !== "object" || value === null) {
      return value;
    }
    let copy = copies.get(value);
    if (copy !== undefined) {
      return copy;
    }
    if (Array.isArray(value)) {
      const { length } = value;
      copy = copyProperties(value, [], copies);
      copy.length = length;
    } else if (getPrototypeOf(value) === Object.prototype) {
      copy = copyProperties(value, {}, copies);
    } else {
      copy = copyInstance(value, copies);
      copies.set(value, copy);
    }
    return copy;
  };

  return {
    structuredClone(value, options = undefined) {
      if (arguments.length === 0) {
        throw new TypeError("expected 1 argument, but got 0");
      }
      const transfer = [...(options?.transfer ?? [])];
      transfer.forEach((buffer, at) => {
        if (!accepts(bufferLength, buffer) || buffer.detached || transfer.indexOf(buffer) < at) {
          refuse("a transferred value that is not a distinct, attached ArrayBuffer");
        }
      });
      const copy = clone(value, new Map());
      transfer.forEach((buffer) => buffer.transfer(0));
      return copy;
    },
  };
});
