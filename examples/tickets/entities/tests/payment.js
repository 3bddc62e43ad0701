import { advance, answer, entity, equal, refuses, test } from "quokka:test";

const jazz = entity("event", "jazz");
const ann = entity("customer", "ann");
// Ann's order and payments get their ids from the versions of her entity.
const order = entity("order", "ann-1");
const [first, second] = ["ann-2", "ann-3"].map((id) => entity("payment", id));

/** Reserves both seats for 5000 cents. Returns a mock provider whose responses can get lost. */
function begin() {
  jazz.announce({ title: "Jazz", categories: [{ name: "stalls", price: 2500, seats: 2 }] });
  ann.register({ name: "Ann Lee", email: "ann@example.org" });
  ann.buy({ event: "jazz", category: "stalls", count: 2 });
  const provider = { holds: /** @type {Record<string, number>} */ ({}), silentOn: /** @type {string[]} */ ([]) };
  const seen = new Set();
  answer("provider", ({ id, path, body }) => {
    const [, payment, action] = String(path).split("/");
    if (body?.card === "empty") return { status: 402 };
    if (action === "refund") delete provider.holds[payment];
    else if (!seen.has(id)) provider.holds[payment] = (provider.holds[payment] ?? 0) + body.amount;
    seen.add(id);
    return provider.silentOn.includes(action) ? null : { status: 200 };
  });
  return provider;
}

const charge = (card = "visa") => ann.pay({ order: "ann-1", card });
const free = () => jazz.state.categories.stalls.free;

test("a card pays in the last second, and the provider confirms it three times", () => {
  const provider = begin();
  advance("9m 59s");
  charge();
  advance(0);
  first.confirm();
  advance("1day");
  first.confirm();
  advance("1day");
  order.is({ status: "paid", payment: "ann-2" });
  first.is({ status: "received" });
  equal([provider.holds, free()], [{ "ann-2": 5000 }, 0]);
});

test("a notification pays the order if the responses are lost", () => {
  const provider = begin();
  provider.silentOn = ["charge"];
  charge();
  advance("1m");
  first.confirm();
  advance("4days");
  order.is({ status: "paid" });
  equal([provider.holds, free()], [{ "ann-2": 5000 }, 0]);
});

test("a response after the expiry leads to a refund", () => {
  const provider = begin();
  provider.silentOn = ["charge"];
  charge();
  advance("10m 1s");
  equal([provider.holds, free()], [{ "ann-2": 5000 }, 2]);
  refuses(() => charge(), "not_reserved", { status: "expired" });
  provider.silentOn = [];
  advance("1h");
  order.is({ status: "expired" });
  first.is({ status: "refunded" });
  equal([provider.holds, free()], [{}, 2]);
});

test("a refund is requested after three silent days, and again after a late notification", () => {
  const provider = begin();
  provider.silentOn = ["charge"];
  charge();
  advance("2days 23h");
  first.is({ status: "asked" });
  advance("2h");
  first.is({ status: "refunded" });
  equal([provider.holds, free()], [{}, 2]);
  provider.holds["ann-2"] = 5000;
  first.confirm();
  advance("1s");
  equal(provider.holds, {});
});

test("a refund without a response needs manual review", () => {
  const provider = begin();
  provider.silentOn = ["charge", "refund"];
  charge();
  advance("7days");
  first.is({ status: "unclear" });
  provider.silentOn = [];
  first.confirm();
  advance("1s");
  first.is({ status: "refunded" });
});

test("after a card was declined, another one pays", () => {
  const provider = begin();
  charge("empty");
  advance("1s");
  first.is({ status: "declined" });
  charge();
  advance("1h");
  order.is({ status: "paid", payment: "ann-3" });
  equal(provider.holds, { "ann-3": 5000 });
});

test("two of three concurrent payments are refunded", () => {
  const provider = begin();
  ["visa", "amex", "jcb"].forEach((card) => charge(card));
  advance("1h");
  equal(provider.holds, { [String(order.state.payment)]: 5000 });
});

test("an order is not paid by too little money", () => {
  const provider = begin();
  const cash = entity("payment", "cash");
  refuses(() => cash.receive({ order: "ann-1", amount: 1 }), "wrong_amount", { total: 5000 });
  first.charge({ order: "ann-1", amount: 1, card: "visa" });
  advance("1s");
  order.is({ status: "reserved" });
  equal(provider.holds, {});
});
