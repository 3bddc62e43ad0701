// Beside the example bank, each marked line has to be an error, and no other.

import { entity } from "quokka:test";
import type { Account, View } from "../quokka";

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

// @ts-expect-error: the response lacks a member
export const open: Account.Commands["open"]["handle"] = () => ({});

export const map: View<Account.Event>["map"] = (event) => {
  // @ts-expect-error: views get Numbers, too
  event.state.balance + 1n;
  // @ts-expect-error: not all commands have an amount
  event.request.amount;
  return event.command === "charge" ? { key: "k", set: { amount: event.request.amount } } : null;
};

// @ts-expect-error: no such type
entity("acount", "a");
// @ts-expect-error: the request is missing
entity("account", "a").charge();
// @ts-expect-error: misspelt
entity("account", "a").is({ balanse: 1n });
