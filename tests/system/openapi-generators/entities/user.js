// A type that is not queryable, and has no schema.
import { documents } from "quokka:documents";

export const commands = documents();
export const unique = { email: (state) => state.email };
