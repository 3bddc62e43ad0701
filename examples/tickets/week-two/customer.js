// A customer who buys tickets.

/** @import { Customer, Reshape } from "./quokka" */

const text = { type: "string", maxLength: 200 };
const email = { type: "string", maxLength: 254, pattern: "^[^@]+@[^@]+$" };

export const state = {
  type: "object",
  properties: { name: { type: "object", properties: { given: text, family: text }, required: ["given", "family"] }, email },
  required: ["name", "email"],
  additionalProperties: false,
};

/** @param {string} name */
function inTwoParts(name) {
  const words = name.trim().split(" ");
  return { family: words.pop(), given: words.join(" ") };
}

/** @type {Reshape} */
export const reshape = { splitName: (state) => { state.name = inTwoParts(state.name); } };
/** @type {Customer.Unique} */
export const unique = { email: (state) => state.email.toLowerCase() };

/** @type {Customer.Commands} */
export const commands = {
  register: {
    creates: true,
    request: { type: "object", properties: { name: text, email }, required: ["name", "email"], additionalProperties: false },
    handle(state, { name, email }) {
      Object.assign(state, { name: inTwoParts(name), email });
      return {};
    },
  },
  change_email: {
    request: { type: "object", properties: { email }, required: ["email"], additionalProperties: false },
    handle(state, { email }) {
      state.email = email;
      return {};
    },
  },
  leave: { handle: (state, request, context) => context.delete() },
  is_registered: { reads: true, handle: (state) => ({ email: state.email }) },
};
