import { entity, equal, refuses, test, together } from "quokka:test";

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

test("a transfer is atomic", () => {
  const [alice, bob] = [entity("account", "alice"), entity("account", "bob")];
  alice.open({ amount: 10n });
  const transfer = () => {
    bob.deposit({ amount: 20n });
    alice.charge({ amount: 20n });
  };
  refuses(() => together(transfer), "insufficient_funds");
  bob.is(null);
});
