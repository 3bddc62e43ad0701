// Compiled with the bank example: every marked line must be an error, and no other line.

import { hmac, sha256 } from "quokka:crypto";
import { add, instant, local } from "quokka:time";
import { advance, answer, entity, pause } from "quokka:test";
import type { Account, Context, Reshape, View } from "../quokka";

export const charge: Account.Commands["charge"]["handle"] = (state, request, context) => {
  // @ts-expect-error: a BigInt does not mix with a Number
  state.balance + 1;
  // @ts-expect-error: misspelt
  request.amuont;
  // @ts-expect-error: there may be no caller
  context.caller.subject;
  // @ts-expect-error: handlers have no I/O
  fetch;
  return { balance: state.balance - request.amount };
};

// @ts-expect-error: a new account has no balance yet
export const deposit: Account.Commands["deposit"]["handle"] = ({ balance }) => ({ balance });

// @ts-expect-error: the response lacks a field
export const open: Account.Commands["open"]["handle"] = () => ({});

export const map: View<Account.Event>["map"] = (event) => {
  // @ts-expect-error: views get Numbers, too
  event.state.balance + 1n;
  // @ts-expect-error: not all commands have an amount
  event.request.amount;
  return event.command === "charge" ? { key: "k", set: { amount: event.request.amount } } : null;
};

export function globals() {
  // @ts-expect-error: the engine has no Intl
  new Intl.DateTimeFormat("sv", { timeZone: "Europe/Berlin" });
  // @ts-expect-error: neither as a constructor
  new Intl.Collator();
  // @ts-expect-error: nor as a function
  Intl.NumberFormat("de").format(1);
  // @ts-expect-error: nor its newer parts
  Intl.RelativeTimeFormat;
  // @ts-expect-error: handlers cannot observe the garbage collector
  WeakRef;
  // @ts-expect-error: nor other threads
  Atomics;
  return [BigInt.asIntN(64, BigInt("1")).toString(16), [..."aa".matchAll(/a/g)].toSorted().at(0)];
}

export function web() {
  // @ts-expect-error: it needs promises
  crypto.subtle;
  // @ts-expect-error: only UTF-8 is supported
  new TextDecoder("latin1");
  // @ts-expect-error: a zone is required
  local(0);
  // @ts-expect-error: a digest is a string unless bytes are requested
  sha256("a").byteLength;
  const url = new URL(`/?${new URLSearchParams({ id: crypto.randomUUID() })}`, "https://a.example");
  const key = hmac(crypto.getRandomValues(new Uint8Array(8)), atob(btoa("a")), "bytes");
  const due = add(instant("2027-01-31", "UTC"), "1 month", "UTC");
  const text = new TextDecoder().decode(new self.TextEncoder().encode(url.href));
  return structuredClone({ due: local(due, "UTC").date, text, digest: sha256(key, "base64") }).due;
}

export const named: Reshape = { cents: (state) => void (state.price *= 100) };
export const listed: Reshape = [(state, context) => context.replaceState({ state })];

// @ts-expect-error: no such type
entity("acount", "a");
// @ts-expect-error: the request is missing
entity("account", "a").charge();
// @ts-expect-error: misspelt
entity("account", "a").is({ balanse: 1n });

export function tasks(context: Context<Account.State>, answered: Context.Answer<{ id: string }>) {
  context.schedule("a", { in: "10m", run: "charge", request: { amount: 1n }, on: ["account", "b"] });
  context.schedule("a", { at: new Date(), every: 1000, spread: "1m" });
  context.schedule("a", { daily: "03:00", zone: "UTC" });
  context.call("a", { to: "mail", path: "/send", body: {}, then: "sent" });
  context.cancel("a");
  // @ts-expect-error: the time is missing
  context.schedule("a", { run: "charge" });
  // @ts-expect-error: one or the other
  context.schedule("a", { in: 1, at: 1 });
  // @ts-expect-error: the zone is missing
  context.schedule("a", { daily: "03:00" });
  // @ts-expect-error: misspelt
  context.schedule("a", { in: 1, requets: 1 });
  // @ts-expect-error: the id is missing
  context.schedule("a", { in: 1, on: ["account"] });
  // @ts-expect-error: the destination is missing
  context.call("a", { path: "/send" });
  // @ts-expect-error: one or the other
  context.call("a", { to: "mail", path: "/send", url: "/send" });
  // @ts-expect-error: the command may come from a client
  context.task.missed;
  // @ts-expect-error: the call may have failed
  answered.body.id;
  return answered.failed === undefined ? answered.body.id : answered.failed;
}

advance("10m");
pause(entity("account", "a").tasks.expire.planned - Date.now());
answer("mail", ({ attempt }) => (attempt < 3 ? null : { status: 200 }));
// @ts-expect-error: a mock returns `null` for no response
answer("mail", () => {});
