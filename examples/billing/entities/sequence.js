// A counter. `sequence/invoice` numbers the invoices of all customers.

/** @import { Sequence } from "./quokka" */
import { object } from "./lib/schemas.js";

export const state = object({ number: { type: "integer" } });

/** @type {Sequence.Commands} */
export const commands = {
  next: {
    internal: true,
    creates: "if-missing",
    response: state,
    handle(state) {
      state.number = (state.number ?? 0) + 1;
      return { number: state.number };
    },
  },
};
