// A customer's prepaid wallet. `balance` is payments minus invoices, so it is negative exactly when
// an invoice is unpaid. Until usage is invoiced, it is in `usage` and limits what can be spent.

/** @import { Context, Customer } from "./quokka" */
import { add, instant, local } from "quokka:time";
import { byDay, cents, object, text } from "./lib/schemas.js";

const PRICE = 2n; // Cents for one API request
const CHARGE_MIN = 50n; // The provider refuses smaller payments
const DUNNING_STEPS = 3;

const amount = { ...cents, minimum: CHARGE_MIN, maximum: 1_000_000 };
const settings = { zone: text, card: text, credit_limit: { ...amount, minimum: 0 } };
const optional = { stripe_customer: { ...text, description: "the owner of the card at Stripe" } };

export const state = object({
  ...settings,
  status: { enum: ["active", "past_due", "suspended"] },
  balance: cents,
  usage: byDay,
  month: { ...text, description: "the first month without an invoice, such as 2027-01" },
  invoices: { type: "object", additionalProperties: { type: "integer" }, description: "by month" },
}, optional);

/** @type {(usage: Record<string, bigint>) => bigint} */
const sum = (usage) => Object.values(usage).reduce((a, b) => a + b, 0n);

/** @type {(time: number, zone: string) => string} */
const monthOf = (time, zone) => local(time, zone).date.slice(0, 7);

/** @type {(state: Customer.State, amount: bigint, context: Context<Customer.State>) => string} */
function charge({ card, stripe_customer }, amount, context) {
  // The UUID is derived from the command id, so it is the same if a lost command is sent again.
  const payment = crypto.randomUUID();
  const owner = stripe_customer ? { stripe_customer } : {};
  context.run("payment", payment, "start", { customer: context.entityId, amount, card, ...owner });
  return payment;
}

/** @type {Customer.Commands} */
export const commands = {
  open: {
    creates: true,
    request: object(settings, optional),
    rejects: { unknown_zone: true },
    handle(state, request, context) {
      try {
        state.month = monthOf(context.now, request.zone);
      } catch {
        throw reject("unknown_zone", "the zone must be an IANA name, such as Europe/Berlin");
      }
      Object.assign(state, request, { status: "active", balance: 0n, usage: {}, invoices: {} });
      context.schedule("close", { cron: "0 0 1 * *", zone: request.zone });
    },
  },

  use: {
    request: object({ requests: { type: "integer", minimum: 1, maximum: 1_000_000_000 } }),
    rejects: { suspended: true, insufficient_funds: object({ available: cents }) },
    handle(state, { requests }, context) {
      if (state.status === "suspended") throw reject("suspended", "an invoice is overdue");
      const cost = BigInt(requests) * PRICE;
      const available = state.balance + state.credit_limit - sum(state.usage);
      if (cost > available) throw reject("insufficient_funds", "top up first", { available });
      const day = local(context.now, state.zone).date;
      state.usage[day] = (state.usage[day] ?? 0n) + cost;
      return { day, available: available - cost };
    },
  },

  top_up: {
    uses: ["payment.start"],
    request: object({ amount }, { card: text }),
    handle(state, { amount, card }, context) {
      state.card = card ?? state.card;
      return { payment: charge(state, amount, context) };
    },
  },

  credit: {
    internal: true,
    request: object({ amount: cents }),
    handle(state, { amount }, context) {
      state.balance += amount;
      if (state.balance < 0n) return;
      state.status = "active";
      context.cancel("dun");
    },
  },

  // The timer can be late, even by months. So this invoices every month that has ended, and leaves
  // the usage of later days for their own invoice.
  close: {
    internal: true,
    uses: ["sequence.next", "invoice.issue"],
    handle(state, request, context) {
      const { zone } = state;
      for (let issued = 0; state.month < monthOf(context.now, zone); issued++) {
        // A transaction should be short, so a long backlog continues in another one.
        if (issued === 12) return context.schedule("catch_up", { in: 0, run: "close" });
        const { month } = state;
        const days = Object.entries(state.usage).filter(([day]) => day.slice(0, 7) <= month);
        const usage = Object.fromEntries(days);
        for (const day in usage) delete state.usage[day];
        const total = sum(usage);
        state.balance -= total;

        // The number and the invoice commit together or not at all, so the numbers have no gaps.
        const { number } = context.run("sequence", "invoice", "next");
        const invoice = { customer: context.entityId, month, usage, total, balance: state.balance };
        context.run("invoice", `${number}`, "issue", invoice);
        state.invoices[month] = number;
        state.month = monthOf(add(instant(`${month}-01`, zone), "1 month", zone), zone);
      }
      if (state.balance < 0n && state.status === "active") {
        state.status = "past_due";
        context.schedule("dun", { in: 0, request: { step: 1 } });
      }
    },
  },

  // Each step schedules the next, so downtime never shortens the time that a customer has to pay.
  dun: {
    internal: true,
    uses: ["payment", "payment.start"],
    request: object({ step: { type: "integer" } }, { payment: text }),
    handle(state, { step, payment }, context) {
      if (step > DUNNING_STEPS) {
        state.status = "suspended";
        return;
      }
      // While the last attempt has no known outcome, another could collect the debt twice.
      const last = payment && context.read("payment", payment)?.status;
      if (last !== "pending" && last !== "unknown") {
        const owed = -state.balance;
        payment = charge(state, owed < CHARGE_MIN ? CHARGE_MIN : owed, context);
      }
      context.schedule("dun", { in: "3days", request: { step: step + 1, payment } });
    },
  },
};
