// Command names that collide with keywords, client methods or each other.

const names = [
  "get", "get_", "delete", "import", "import_", "type", "self", "super", "crate", "new", "async",
  "constructor", "then", "send", "read", "state", "command", "commands", "id", "client", "clone",
  "string", "str", "int", "list", "property", "typing", "a1", "a_1", "a__1", "pay", "pay_command",
  "pay_request", "pay_response", "watch", "watch_", "watch2", "erase",
];
const record = { type: "object", properties: { count: { type: "integer" } } };

export const state = record;
export const commands = Object.fromEntries(
  names.map((name) => [
    name,
    { creates: "if-missing", request: record, response: record, handle: () => ({}) },
  ]),
);

export const query = {};
