// An invoice, which never changes. Its id is its number, and `balance` is the customer's after it.

/** @import { Invoice } from "./quokka" */
import { byDay, cents, object, text } from "./lib/schemas.js";

export const state =
  object({ customer: text, month: text, usage: byDay, total: cents, balance: cents });

/** @type {Invoice.Commands} */
export const commands = {
  issue: {
    internal: true,
    creates: true,
    request: state,
    handle: (state, invoice, context) => context.replaceState(invoice),
  },
};
