import { entity, equal, ok, refuses, test } from "quokka:test";

test("the shares add up, and everybody gets something", () => {
  const packet = entity("red_packet", "p1");
  packet.create({ amount: 1000, count: 100 });
  let sum = 0;
  for (let user = 0; user < 100; user += 1) {
    const { amount } = packet.take({ user: `user-${user}` });
    ok(amount >= 1);
    sum += amount;
  }
  equal(sum, 1000);
  refuses(() => packet.take({ user: "late" }), "empty");
});

test("a user cannot take two shares", () => {
  const packet = entity("red_packet", "p1");
  packet.create({ amount: 10, count: 2 });
  const { amount } = packet.take({ user: "ann" });
  refuses(() => packet.take({ user: "ann" }), "already_taken", { amount });
});
