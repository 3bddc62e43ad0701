// A product: a JSON document that clients store, patch, delete and query.

/** @import { Product } from "./quokka" */

import { documents } from "quokka:documents";

const text = { type: "string", minLength: 1, maxLength: 200 };
const description = { type: "string", maxLength: 2000 };
const tags = { type: "array", items: text, maxItems: 20 };
const count = { type: "integer", minimum: 1, maximum: 1_000_000 };
const stock = { type: "integer", minimum: 0 };
const price = { type: "integer", minimum: 0, maximum: 1_000_000_000, description: "integer cents" };

const product = {
  type: "object",
  properties: { sku: text, name: text, description, category: text, tags, price, stock },
  required: ["sku", "name", "category", "price", "stock"],
  additionalProperties: false,
};

/** @type {Product.Commands} */
export const commands = {
  ...documents(product), // put, patch and delete

  // A change that depends on the stored value needs a handler.
  sell: {
    request: { type: "object", properties: { count }, required: ["count"] },
    response: { type: "object", properties: { stock }, required: ["stock"] },
    rejects: { out_of_stock: { type: "object", properties: { stock }, required: ["stock"] } },
    handle(state, { count }) {
      if (count > state.stock) {
        throw reject("out_of_stock", "not enough items are in stock", { stock: state.stock });
      }
      state.stock -= count;
      return { stock: state.stock };
    },
  },
};

// Every field can be queried. An index keeps a query fast in a large collection.
export const query = {
  indexes: [["category", "price"], ["tags[]", "price"]],
  search: { name: 3, description: 1 },
};

/** @type {Product.Unique} */
export const unique = { sku: (state) => state.sku };
