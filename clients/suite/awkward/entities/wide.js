// More fields than a constructor can take on the JVM, and fields that are optional and nullable.

import { documents } from "quokka:documents";

const names = Array.from({ length: 130 }, (_, index) => `n${index}`);
const numbers = Object.fromEntries(names.map((name) => [name, { type: "integer" }]));
const note = { type: ["string", "null"] };

export const commands = documents({
  type: "object",
  properties: { ...numbers, note, part: { type: "object", properties: { note } } },
  required: names,
});
