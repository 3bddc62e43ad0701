import { entity, equal, refuses, test } from "quokka:test";

test("a charge cannot exceed the balance", () => {
  const alice = entity("account", "alice");
  alice.open({ amount: 100n });
  refuses(() => alice.charge({ amount: 300n }), "insufficient_funds", { balance: 100n });
  equal(alice.charge({ amount: 40n }), { balance: 60n });
  // The rejection creates a version too.
  alice.is({ balance: 60n }, { version: 3 });
});

test("a vip account can go below zero, up to its limit", () => {
  const vera = entity("account", "vera").given({ balance: 0n, vip: true });
  vera.charge({ amount: 100_000n });
  refuses(() => vera.charge({ amount: 1n }), "insufficient_funds");
});

test("a payment that is sent twice counts once", () => {
  const alice = entity("account", "alice");
  alice.deposit({ amount: 100n }, { id: "salary-1" });
  alice.deposit({ amount: 100n }, { id: "salary-1" });
  alice.is({ balance: 100n });
});

test("a transfer changes both accounts once, or neither", () => {
  const alice = entity("account", "alice").given({ balance: 100n });
  const bob = entity("account", "bob").given({ balance: 0n });
  entity("account", "full").given({ balance: 1_000_000_000_000_000_000n });
  equal(alice.transfer({ to: "bob", amount: 30n }, { id: "rent" }), { balance: 70n });
  equal(alice.transfer({ to: "bob", amount: 30n }, { id: "rent" }), { balance: 70n });
  refuses(() => alice.transfer({ to: "bob", amount: 71n }), "insufficient_funds");
  refuses(() => alice.transfer({ to: "full", amount: 1n }), "recipient_full");
  refuses(() => alice.transfer({ to: "nobody", amount: 1n }), "entity-not-found");
  refuses(() => alice.transfer({ to: "alice", amount: 1n }), "reentrant-call");
  alice.is({ balance: 70n });
  bob.is({ balance: 30n });
});
