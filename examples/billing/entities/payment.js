// One attempt to charge a card. Only the provider's webhook credits the money, never its response.

/** @import { Context, Payment } from "./quokka" */
import { cents, object, text } from "./lib/schemas.js";

const CURRENCY = "usd";
const status = { enum: ["pending", "succeeded", "declined", "refused", "unknown"] };

export const id = { maxLength: 36 };
export const state = object({ customer: text, amount: cents, status });

/** @type {Payment.Commands} */
export const commands = {
  start: {
    internal: true,
    creates: true,
    request: object({ customer: text, amount: cents, card: text }, { stripe_customer: text }),
    handle(state, { customer, amount, card, stripe_customer }, context) {
      Object.assign(state, { customer, amount, status: "pending" });
      const metadata = { payment: context.entityId }; // The webhook returns it
      context.call({
        to: "stripe",
        path: "/payment_intents",
        headers: { "idempotency-key": context.entityId },
        form: {
          amount,
          currency: CURRENCY,
          customer: stripe_customer ?? null,
          payment_method: card,
          confirm: true,
          off_session: true, // Nobody is there to follow a redirect
          metadata,
        },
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
      if (failed !== undefined || (status !== 402 && attempts > 1)) state.status = "unknown";
      else state.status = status === 402 ? "declined" : "refused";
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
