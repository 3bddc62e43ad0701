// Every test starts at 2026-01-01T00:00:00Z, which is 13:00 in Auckland.
import { advance, answer, entity, equal, hook, pause, refuses, test } from "quokka:test";

/** @type {(id: string, credit_limit?: bigint, zone?: string) => ReturnType<typeof customer>} */
function open(id, credit_limit = 0n, zone = "UTC") {
  customer(id).open({ zone, card: "pm_1", credit_limit });
  return customer(id);
}

const customer = (/** @type {string} */ id) => entity("customer", id);
const invoice = (/** @type {number} */ number) => entity("invoice", `${number}`);

/** @type {(id: string, payment: string, amount: number) => unknown} */
function succeeded(id, payment, amount) {
  const object = { amount_received: amount, currency: "usd", metadata: { payment } };
  return hook("stripe", { id, type: "payment_intent.succeeded", data: { object } });
}

// Mocks a provider that always returns `status`, and returns the list of forms that it receives.
function provider(/** @type {number} */ status) {
  /** @type {any[]} */
  const forms = [];
  answer("stripe", ({ form }) => {
    forms.push(form);
    return { status };
  });
  return forms;
}

// Returns a customer who owes January's invoice, just after the first automatic charge.
function debtor(requests = 300) {
  const bob = open("bob", 1000n);
  bob.use({ requests });
  advance("31days 1s");
  bob.is({ status: "past_due", balance: BigInt(-2 * requests) });
  return bob;
}

test("usage is booked once, on the local day, until the credit is used up", () => {
  const ann = open("ann", 100n, "Pacific/Auckland");
  ann.use({ requests: 10 }, { id: "u1" });
  advance("11h");
  ann.use({ requests: 10 }, { id: "u1" });
  refuses(() => ann.use({ requests: 41 }), "insufficient_funds", { available: 80n });
  equal(ann.use({ requests: 40 }), { day: "2026-01-02", available: 0n });
  ann.is({ usage: { "2026-01-01": 20n, "2026-01-02": 80n } });
});

test("an unknown zone is rejected", () => {
  refuses(() => open("ann", 0n, "Middle/Earth"), "unknown_zone");
});

test("each customer's month ends at local midnight, and all share the invoice numbers", () => {
  const bob = open("bob");
  const ann = open("ann", 0n, "Pacific/Auckland");
  advance("30days 10h 59m");
  ann.is({ invoices: {} });
  advance("1m");
  ann.is({ invoices: { "2026-01": 1 } });
  bob.is({ invoices: {} });
  advance("29days");
  ann.is({ invoices: { "2026-01": 1, "2026-02": 3 } });
  bob.is({ invoices: { "2026-01": 2, "2026-02": 4 } });
});

test("usage between midnight and a late run is neither invoiced nor owed", () => {
  const ann = open("ann", 1000n, "Pacific/Auckland");
  succeeded("evt_1", ann.top_up({ amount: 100n }).payment, 100);
  provider(200);
  ann.use({ requests: 50 });
  pause("30days 12h"); // It is February in Auckland, but not in UTC
  ann.use({ requests: 7 });
  advance(0);
  invoice(1).is({ month: "2026-01", usage: { "2026-01-01": 100n }, total: 100n, balance: 0n });
  ann.is({ status: "active", usage: { "2026-02-01": 14n } });
});

test("after downtime over two month ends, each month gets its own invoice", () => {
  const charges = provider(200);
  const ann = open("ann", 1000n);
  ann.use({ requests: 100 });
  pause("31days");
  ann.use({ requests: 20 });
  pause("28days");
  ann.use({ requests: 3 });
  advance("1s");
  invoice(1).is({ month: "2026-01", total: 200n, balance: -200n });
  invoice(2).is({ month: "2026-02", total: 40n, balance: -240n });
  ann.is({ month: "2026-03", usage: { "2026-03-01": 6n } });
  equal(charges.map((form) => form.amount), [240]);
});

test("a backlog of years is invoiced in several transactions", () => {
  const ann = open("ann");
  pause("1096days");
  advance("1s");
  ann.is({ month: "2029-01" });
  invoice(36).is({ month: "2028-12" });
});

test("an invoice that cannot be issued uses no number", () => {
  const ann = open("ann");
  invoice(1).given({ customer: "bob", month: "2025-12", usage: {}, total: 0n, balance: 0n });
  advance("31days");
  entity("sequence", "invoice").is(null);
  ann.is({ month: "2026-01" });
});

test("only the webhook credits a top-up, and only once", () => {
  const ann = open("ann");
  provider(200);
  const { payment } = ann.top_up({ amount: 500n });
  advance(0);
  ann.is({ balance: 0n });
  for (const id of ["evt_1", "evt_1", "evt_2"]) succeeded(id, payment, 500);
  ann.is({ balance: 500n });
});

test("a webhook can arrive before the response, even before an error", () => {
  const ann = open("ann");
  const { payment } = ann.top_up({ amount: 500n });
  answer("stripe", ({ headers, attempt }) => {
    equal(headers, { "idempotency-key": payment });
    succeeded("evt_1", payment, 500);
    return attempt === 1 ? null : { status: 401 };
  });
  advance("1m");
  entity("payment", payment).is({ status: "succeeded" });
  ann.is({ balance: 500n });
});

test("a declined card, a wrong amount and a foreign payment credit nothing", () => {
  const ann = open("ann");
  provider(402);
  const { payment } = ann.top_up({ amount: 500n });
  advance(0);
  refuses(() => succeeded("evt_1", payment, 499), "wrong_amount");
  succeeded("evt_2", "order #7", 500);
  refuses(() => hook("stripe", `{"id":"evt_3","n":${2n ** 70n}}`), "undecodable");
  entity("payment", payment).is({ status: "declined" });
  ann.is({ balance: 0n });
});

test("an invalid request is not blamed on the card", () => {
  provider(400);
  const { payment } = open("ann").top_up({ amount: 500n });
  advance(0);
  entity("payment", payment).is({ status: "refused" });
});

test("three declined charges suspend a customer, and full payment reinstates them", () => {
  const charges = provider(402);
  const bob = debtor();
  advance("8days");
  bob.use({ requests: 1 });
  advance("1day");
  refuses(() => bob.use({ requests: 1 }), "suspended");
  equal(charges.map((form) => form.amount), [600, 600, 600]);
  succeeded("evt_1", bob.top_up({ amount: 500n, card: "pm_2" }).payment, 500);
  bob.is({ status: "suspended" });
  succeeded("evt_2", bob.top_up({ amount: 100n }).payment, 100);
  bob.is({ status: "active", balance: 0n, card: "pm_2" });
});

test("an automatic charge is at least the provider's minimum, and ends the dunning", () => {
  const charges = provider(200);
  const bob = debtor(1);
  succeeded("evt_1", charges[0].metadata.payment, 50);
  advance("10days");
  bob.is({ status: "active", balance: 48n });
  equal(charges.length, 1);
});

test("a charge with an unknown outcome is not repeated, and a late webhook still counts", () => {
  const charges = provider(500);
  const bob = debtor();
  advance("9days");
  const { payment } = charges[0].metadata;
  equal(charges.filter((form) => form.metadata.payment !== payment), []);
  entity("payment", payment).is({ status: "unknown" });
  bob.is({ status: "suspended" });
  succeeded("evt_1", payment, 600);
  bob.is({ status: "active", balance: 0n });
});
