// One attempt to charge a card. Only the provider's webhook credits the money, never its response.

/** @import { Context, Payment } from "./quokka" */
import { cents, object, text } from "./lib/schemas.js";

const CURRENCY = "usd";
const status = { enum: ["pending", "succeeded", "declined", "unknown"] };

export const id = { maxLength: 36 };
export const state = object({ customer: text, amount: cents, status });

/** @type {Payment.Commands} */
export const commands = {
  start: {
    internal: true,
    creates: true,
    request: object({ customer: text, amount: cents, card: text }),
    handle(state, { customer, amount, card }, context) {
      Object.assign(state, { customer, amount, status: "pending" });
      const metadata = { payment: context.entityId }; // The webhook returns it
      context.call({
        to: "stripe",
        path: "/payment_intents",
        headers: { "idempotency-key": context.entityId },
        form: { amount, currency: CURRENCY, payment_method: card, confirm: true, metadata },
        then: "record_response",
      });
    },
  },

  record_response: {
    internal: true,
    /** @param {Context.Answer} response */
    handle(state, response) {
      const { failed, status, attempts } = response;
      if (state.status !== "pending") return; // The webhook was faster
      if (failed === undefined && status < 300) return;
      // Any error but 402 says nothing about an earlier attempt, which may have charged the card.
      const declined = failed === undefined && (status === 402 || attempts === 1);
      state.status = declined ? "declined" : "unknown";
    },
  },

  succeed: {
    internal: true,
    uses: ["customer.credit"],
    request: object({ amount: cents, currency: text }),
    handle(state, { amount, currency }, context) {
      // quokka drops a repeated event, but a second event can report the same payment.
      if (state.status === "succeeded") return;
      if (amount !== state.amount || currency !== CURRENCY) {
        throw reject("wrong_amount", "the provider collected another amount than was requested");
      }
      state.status = "succeeded";
      context.run("customer", state.customer, "credit", { amount });
    },
  },
};
