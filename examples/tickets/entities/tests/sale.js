import { advance, entity, equal, refuses, test, together, view } from "quokka:test";

const jazz = entity("event", "jazz");
const announce = () => jazz.announce({ title: "Jazz", categories: [{ name: "stalls", price: 2500, seats: 3 }] });

/** @type {(order: string, count: number) => void} */
const buy = (order, count) =>
  together(() => {
    const reserved = jazz.reserve({ category: "stalls", count });
    entity("order", order).place({ customer: "ann", event: "jazz", ...reserved });
  });

test("each seat is sold once", () => {
  announce();
  buy("o1", 2);
  refuses(() => buy("o2", 2), "sold_out", { free: 1 });
  entity("order", "o1").is({ seats: [1, 2], total: 5000 });
  entity("order", "o2").is(null);
});

test("seats of a cancelled order are sold again", () => {
  announce();
  buy("o1", 3);
  together(() => {
    const { category, seats } = entity("order", "o1").cancel();
    jazz.release({ category, seats });
  });
  buy("o2", 1);
  entity("order", "o2").is({ seats: [1] });
  equal(view("category", { event: "jazz" }).map(({ free }) => free), [2]);
});

test("an order expires after ten minutes, and its seats are sold again", () => {
  announce();
  buy("o1", 3);
  advance("9m 59s");
  refuses(() => buy("o2", 1), "sold_out");
  advance("2s");
  entity("order", "o1").is({ status: "expired" });
  refuses(() => entity("order", "o1").pay(), "not_reserved", { status: "expired" });
  refuses(() => entity("order", "o1").cancel(), "not_reserved");
  buy("o2", 3);
  entity("order", "o2").is({ seats: [1, 2, 3] });
});

test("an order that is paid in the last second does not expire", () => {
  announce();
  buy("o1", 3);
  advance("9m 59s");
  entity("order", "o1").pay();
  equal(entity("order", "o1").tasks, {});
  advance("1day");
  entity("order", "o1").is({ status: "paid" });
  refuses(() => buy("o2", 1), "sold_out");
});

test("the view sums the paid orders", () => {
  announce();
  buy("o1", 2);
  buy("o2", 1);
  entity("order", "o1").pay();
  equal(view("order", "status=paid&by=event&sum=total"), [{ event: "jazz", sum: { total: 5000 } }]);
});
