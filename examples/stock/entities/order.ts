// An order buys what its cart holds of several items, in one transaction.

import { cents, name, object } from "./lib/schemas";
import type { Order } from "./quokka";

const items = { type: "array", items: { type: "string", pattern: "^[0-9A-Za-z_-]{1,20}$" }, minItems: 1, maxItems: 100 };

export const state = object({ cart: name, items, total: cents });

export const query: Order.Query = { indexes: [["cart"]] };

export const commands: Order.Commands = {
  place: {
    creates: true,
    uses: ["item.sell"],
    request: object({ cart: name, items }),
    response: object({ total: cents }),
    // Clients also get the rejections of `item.sell`, any of which undoes the whole order.
    rejects: {},
    handle(state, { cart, items }, context) {
      let total = 0n;
      for (const id of items) total += context.run("item", id, "sell", { cart }).total;
      context.replaceState({ cart, items, total });
      return { total };
    },
  },
};
