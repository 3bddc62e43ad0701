import { entity, refuses, test } from "quokka:test";

test("an order that is paid cannot be cancelled", () => {
  const order = entity("order", "o1");
  order.place({ customer: "ann", event: "jazz", total: 5000 });
  order.pay();
  refuses(() => order.cancel(), "not_placed");
  order.is({ status: "paid" });
});

test("an order is placed once, and its amount cannot be negative", () => {
  const order = entity("order", "o1");
  refuses(() => order.place({ customer: "ann", event: "jazz", total: -1 }), "invalid-request");
  order.place({ customer: "ann", event: "jazz", total: 0 });
  refuses(() => order.place({ customer: "bob", event: "jazz", total: 0 }), "entity-exists");
});
