// JSON that preserves numbers as written. `JSON.parse` rounds integers beyond 2^53.

/** A number that JavaScript would round or format differently. */
export class Exact {
  /** @param {string} text */
  constructor(text) {
    this.text = text;
  }

  toString() {
    return this.text;
  }
}

/** Also an HTML `pattern`, in which a class must escape `-`. */
export const NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?([eE][+\-]?\d+)?$/;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
/** Prefix of the placeholder strings for numbers. It is random, so no document contains it. */
const MARK = crypto.getRandomValues(new Uint32Array(4)).join("-") + ":";

/** @type {(text: string) => any} */
export function parse(text) {
  const plain = JSON.parse(text);
  const marked = text.replace(STRING_OR_NUMBER, (token) => {
    if (token[0] === '"') return token;
    const isKept = Math.abs(+token) <= Number.MAX_SAFE_INTEGER && String(+token) === token;
    return isKept ? token : `"${MARK}${token}"`;
  });
  if (marked.length === text.length) return plain;
  return JSON.parse(marked, (_, value) =>
    typeof value === "string" && value.startsWith(MARK)
      ? new Exact(value.slice(MARK.length))
      : value,
  );
}

/**
 * Whether the value is an object or an array.
 * @type {(value: any) => boolean}
 */
export const isNested = (value) =>
  typeof value === "object" && value !== null && !(value instanceof Exact);

/** @type {(value: any) => boolean} */
export const isObject = (value) => isNested(value) && !Array.isArray(value);

/** @type {(value: any) => boolean} */
export const isNumber = (value) => typeof value === "number" || value instanceof Exact;

/**
 * Returns an own property, never an inherited one such as `constructor`.
 * @type {(value: any, key: string) => any}
 */
export const member = (value, key) =>
  isNested(value) && Object.hasOwn(value, key) ? value[key] : undefined;

/** @type {(value: any) => string} */
const literal = (value) => (value instanceof Exact ? value.text : JSON.stringify(value));

/**
 * Serializes to one line, or to several if `indent` is given. `plain` serializes scalars.
 * @type {(value: any, indent?: string, plain?: (value: any) => string) => string}
 */
export function stringify(value, indent, plain = literal) {
  if (!isNested(value)) return plain(value);
  const inner = indent === undefined ? undefined : indent + "  ";
  const isList = Array.isArray(value);
  const parts = Object.entries(value).map(([key, item]) => {
    const name = isList ? "" : JSON.stringify(key) + (inner ? ": " : ":");
    return name + stringify(item, inner, plain);
  });
  const body =
    inner && parts.length ? `\n${inner}${parts.join(`,\n${inner}`)}\n${indent}` : parts.join(",");
  return isList ? `[${body}]` : `{${body}}`;
}

/** @type {(key: string) => string} */
export const keyText = (key) => (/^[\p{L}\d_-]{1,80}$/u.test(key) ? key : brief(key));

/**
 * Returns a preview of about `room` characters, in time independent of the value's size. Numbers
 * are never truncated.
 * @type {(value: any, room?: number) => string}
 */
export function brief(value, room = 80) {
  if (typeof value === "string" && value.length > Math.max(room, 12)) {
    return JSON.stringify(value.slice(0, Math.max(room, 12))).slice(0, -1) + '…"';
  }
  if (!isNested(value)) return literal(value);
  const isList = Array.isArray(value);
  let text = "";
  for (const key of isList ? value.keys() : Object.keys(value)) {
    if (text) text += ", ";
    if (text.length >= room) {
      text += "…";
      break;
    }
    if (!isList) text += keyText(String(key)) + ": ";
    text += brief(value[key], room - text.length);
  }
  return isList ? `[${text}]` : `{${text}}`;
}
