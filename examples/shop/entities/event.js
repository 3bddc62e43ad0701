// An event that tickets are sold for.

/** @import { Event } from "./quokka" */

const title = { type: "string", minLength: 1, maxLength: 200 };

export const state = { type: "object", properties: { title }, required: ["title"], additionalProperties: false };

const request = { type: "object", properties: { title }, required: ["title"], additionalProperties: false };

/** @type {Event.Commands["announce"]["handle"]} */
function call(state, { title }) {
  state.title = title;
  return {};
}

/** @type {Event.Commands} */
export const commands = {
  announce: { creates: true, request, handle: call },
  rename: { request, handle: call },
};
