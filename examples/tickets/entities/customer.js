// A customer who buys tickets.

/** @import { Customer } from "./quokka" */

const text = { type: "string", maxLength: 200 };
const email = { type: "string", maxLength: 254, pattern: "^[^@]+@[^@]+$" };

export const state = {
  type: "object",
  properties: { name: text, email },
  required: ["name", "email"],
  additionalProperties: false,
};

/** @type {Customer.Commands} */
export const commands = {
  register: {
    creates: true,
    request: { type: "object", properties: { name: text, email }, required: ["name", "email"], additionalProperties: false },
    handle(state, { name, email }) {
      Object.assign(state, { name, email });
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
};
