// A customer of the ticket shop.

/** @import { Customer } from "./quokka" */

const name = { type: "string", minLength: 1, maxLength: 100 };

export const state = { type: "object", properties: { name }, required: ["name"], additionalProperties: false };

const request = { type: "object", properties: { name }, required: ["name"], additionalProperties: false };

/** @type {Customer.Commands["register"]["handle"]} */
function call(state, { name }) {
  state.name = name;
  return {};
}

/** @type {Customer.Commands} */
export const commands = {
  register: { creates: true, request, handle: call },
  rename: { request, handle: call },
};
