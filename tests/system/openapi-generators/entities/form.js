// The widest type whose fields all have parameters of their own.
import { documents } from "quokka:documents";

const fields = Array.from({ length: 18 }, (_, at) => [`f${at}`, { type: "string" }]);

export const commands = documents({ type: "object", properties: Object.fromEntries(fields) });
export const query = {};
