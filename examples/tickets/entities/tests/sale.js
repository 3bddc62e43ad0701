import { advance, entity, equal, refuses, test, view } from "quokka:test";

const jazz = entity("event", "jazz");
const ann = entity("customer", "ann");

function begin() {
  jazz.announce({ title: "Jazz", categories: [{ name: "stalls", price: 2500, seats: 3 }] });
  ann.register({ name: "Ann Lee", email: "ann@example.org" });
}

/** @param {number} count */
const buy = (count) => ann.buy({ event: "jazz", category: "stalls", count });

/** @param {{ order: string, total: number }} bought */
const payCash = ({ order, total }) => entity("payment", "cash").receive({ order, amount: total });

test("each seat is sold once", () => {
  begin();
  equal(buy(2), { order: "ann-1", seats: [1, 2], total: 5000 });
  refuses(() => buy(2), "sold_out", { free: 1 });
  entity("order", "ann-1").is({ customer: "ann", seats: [1, 2], total: 5000 });
  entity("order", "ann-2").is(null);
});

test("seats of a cancelled order are sold again", () => {
  begin();
  const { order } = buy(3);
  ann.cancel({ order });
  refuses(() => ann.cancel({ order }), "not_reserved", { status: "cancelled" });
  equal(buy(1).seats, [1]);
  equal(view("category", { event: "jazz" }).map(({ free }) => free), [2]);
});

test("a customer cannot cancel or pay the order of another", () => {
  begin();
  const { order } = buy(1);
  const eve = entity("customer", "eve").given({ ...ann.state, email: "eve@example.org" });
  refuses(() => eve.cancel({ order }), "no_such_order");
  refuses(() => eve.pay({ order, card: "visa" }), "no_such_order");
  refuses(() => eve.cancel({ order: "unknown" }), "no_such_order");
  entity("order", order).is({ status: "reserved" });
});

test("an order expires after ten minutes, and its seats are sold again", () => {
  begin();
  const bought = buy(3);
  advance("9m 59s");
  refuses(() => buy(1), "sold_out");
  advance("1s");
  entity("order", bought.order).is({ status: "expired" });
  refuses(() => payCash(bought), "not_reserved", { status: "expired" });
  entity("payment", "cash").is(null);
  refuses(() => ann.cancel({ order: bought.order }), "not_reserved");
  equal(buy(3).seats, [1, 2, 3]);
});

test("an order that is paid in the last second does not expire", () => {
  begin();
  const bought = buy(3);
  advance("9m 59s");
  payCash(bought);
  equal(entity("order", bought.order).tasks, {});
  advance("1day");
  entity("order", bought.order).is({ status: "paid" });
  refuses(() => buy(1), "sold_out");
});

test("the view sums the paid orders", () => {
  begin();
  payCash(buy(2));
  buy(1);
  equal(view("order", "status=paid&by=event&sum=total"), [{ event: "jazz", sum: { total: 5000 } }]);
});
