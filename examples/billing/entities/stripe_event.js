// One event from the provider. quokka has verified its signature, and runs `receive` once per id.

/** @import { Context, StripeEvent } from "./quokka" */

export const id = { maxLength: 64 };

/** @type {StripeEvent.Commands} */
export const commands = {
  receive: {
    internal: true,
    creates: true,
    uses: ["payment.succeed"],
    /** @param {Context.Delivery} delivery */
    handle(state, delivery, context) {
      const { body, undecodable } = delivery;
      // It may report a payment, so it must not look like an event that can be ignored.
      if (undecodable) throw reject("undecodable", "the event needs manual review");
      state.type = body.type;
      if (body.type !== "payment_intent.succeeded") return;
      const { amount_received: amount, currency, metadata } = body.data.object;
      // Other applications may use the same account. An invalid id would fail on every delivery.
      if (!/^[0-9a-f-]{36}$/.test(metadata?.payment)) return;
      context.run("payment", metadata.payment, "succeed", { amount, currency });
    },
  },
};
