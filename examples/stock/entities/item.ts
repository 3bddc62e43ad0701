// An item in stock. A cart holds pieces for a limited time, and a sale takes them from the hold.

import { cents, name, object } from "./lib/schemas";
import type { Item } from "./quokka";

const HOLD_MILLISECONDS = 15 * 60 * 1000;

const pieces = { type: "integer", minimum: 0, maximum: 1_000_000 };
const count = { ...pieces, minimum: 1 };
const until = { type: "integer", description: "milliseconds since 1970" };

export const state = object({
  name,
  price: cents,
  pieces,
  holds: { type: "array", items: object({ cart: name, count, until }) },
});

export const query = { indexes: [["pieces"]] };

const stillHeld = (state: Item.State, now: number) => state.holds.filter((hold) => hold.until > now);

export const commands: Item.Commands = {
  list: {
    creates: true,
    request: object({ name, price: cents, pieces }),
    rejects: {},
    handle(state, request, context) {
      context.replaceState({ ...request, holds: [] });
    },
  },

  // Replaces the cart's previous hold.
  hold: {
    request: object({ cart: name, count }),
    response: object({ until }),
    rejects: { out_of_stock: object({ free: pieces }) },
    handle(state, { cart, count }, { now }) {
      const others = stillHeld(state, now).filter((hold) => hold.cart !== cart);
      const free = others.reduce((left, hold) => left - hold.count, state.pieces);
      if (free < count) throw reject("out_of_stock", "there are not so many pieces left", { free });
      const until = now + HOLD_MILLISECONDS;
      state.holds = [...others, { cart, count, until }];
      return { until };
    },
  },

  sell: {
    request: object({ cart: name }),
    response: object({ total: cents }),
    rejects: { not_held: true },
    handle(state, { cart }, { now }) {
      const hold = stillHeld(state, now).find((hold) => hold.cart === cart);
      if (hold === undefined) throw reject("not_held", "nothing is held for this cart");
      state.holds = state.holds.filter((other) => other.cart !== cart);
      state.pieces -= hold.count;
      return { total: state.price * BigInt(hold.count) };
    },
  },
};
