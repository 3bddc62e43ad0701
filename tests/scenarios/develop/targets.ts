// Compiled with the bank example and a type `thing`, which has no schemas: every marked line must
// be an error, and no other line.

import type { Account, Context } from "../quokka";

type Uses = Account.Commands["transfer"]["uses"];

export const uses: Uses = ["account", "account.receive", "thing.set"];
// @ts-expect-error: no such type
export const unknownType: Uses = ["acount"];
// @ts-expect-error: the command belongs to another type
export const unknownCommand: Uses = ["thing.receive"];

export function transactions(context: Context<Account.State>, id: string) {
  const balance: bigint = context.run("account", id, "receive", { amount: 1n }).balance;
  context.run("account", id, "open");
  context.run("thing", id, "set", [1]).anything;
  // @ts-expect-error: no such type
  context.run("acount", id, "receive", { amount: 1n });
  // @ts-expect-error: the command belongs to another type
  context.run("account", id, "set", { amount: 1n });
  // @ts-expect-error: the request is missing
  context.run("account", id, "receive");
  // @ts-expect-error: misspelt
  context.run("account", id, "receive", { amuont: 1n });
  // @ts-expect-error: an int64 is a BigInt
  context.run("account", id, "receive", { amount: 1 });
  // @ts-expect-error: also in the response
  context.run("account", id, "open").balance + 1;
  // @ts-expect-error: the response has no such field
  context.run("account", id, "open").owner;

  const state: Account.State | null = context.read("account", id);
  context.read("thing", id)?.anything;
  // @ts-expect-error: no such type
  context.read("acount", id);
  // @ts-expect-error: the entity may not exist
  context.read("account", id).balance;
  // @ts-expect-error: misspelt
  context.read("account", id)?.balanse;
  return [balance, state];
}

export function wrongTimers(context: Context<Account.State>, id: string) {
  const on = ["account", id] as const;
  // @ts-expect-error: no such type
  context.schedule("open", { in: 1, on: ["acount", id] });
  // @ts-expect-error: no such command
  context.schedule("a", { in: 1, on: ["account", id], run: "opne" });
  // @ts-expect-error: the command defaults to the name
  context.schedule("opne", { in: 1, on });
  // @ts-expect-error: the request is missing
  context.schedule("charge", { in: 1, on });
  // @ts-expect-error: misspelt
  context.schedule("charge", { in: 1, on, request: { amuont: 1n } });
  // @ts-expect-error: the amount is an integer
  context.schedule("a", { in: 1, on, run: "charge", request: { amount: "1" } });
  // @ts-expect-error: the request is an object
  context.schedule("charge", { in: 1, on, request: 1n });
}

// A timer's request is sent as JSON, so it need not have the exact type that the handler receives.
export function timerRequests(context: Context<Account.State>, state: Partial<Account.State>) {
  const on = ["account", "b"] as const;
  context.schedule("open", { in: 1, on });
  context.schedule("open", { in: 1, on, request: null });
  context.schedule("open", { in: 1, on, request: { owner: new Date(), vip: undefined } });
  context.schedule("charge", { in: 1, on, request: { amount: 1 } });
  context.schedule("charge", { in: 1, on, request: { amount: state.balance } });
  context.schedule("charge", { in: 1, on, request: { amount: 1 as unknown } });
  context.schedule("charge", { in: 1, on, request: {} as unknown });
  context.schedule("charge", { in: 1, on, request: {} as Record<string, bigint> });
  context.schedule("set", { in: 1, on: ["thing", "b"], request: [1] });
}

export function computedTimers<Text extends string, Name extends keyof Account.Commands>(
  context: Context<Account.State>,
  [text, generic, name]: [string, Text, Name],
  [timer, isNew]: [Context.Timer, boolean],
) {
  context.schedule("a", timer);
  context.schedule("a", isNew ? { in: 1, request: 1 } : { in: 2, request: text });
  context.schedule("a", { ...timer, on: ["account", text] });
  context.schedule("a", { in: 1, on: [text, text], request: generic });
  context.schedule("a", { in: 1, on: [generic, text] });
  context.schedule("a", { in: 1, on: ["account", text], run: text });
  context.schedule("a", { in: 1, on: ["account", text], run: name });
  context.schedule(text, { in: 1, on: ["account", text] });
  context.schedule(`open${text}`, { in: 1, on: ["account", text] });
  context.schedule(`a-${text}`, { in: 1, on: ["account", text], run: "open" });
  context.schedule(isNew ? "open" : "set", { in: 1, on: [isNew ? "account" : "thing", text] });
  context.schedule("open", { in: 1, on: isNew ? ["account", text] : undefined });
}
