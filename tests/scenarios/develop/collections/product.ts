// A collection with a schema, and a command of its own.

import { documents } from "quokka:documents";
import type { Product } from "./quokka";

const text = { type: "string", maxLength: 200 };
const maker = { type: "object", properties: { city: text } };

export const commands: Product.Commands = {
  ...documents({
    type: "object",
    properties: { name: text, price: { type: "integer", format: "int64" }, maker },
    required: ["name", "price"],
    additionalProperties: false,
  }),
  double: { handle: (state) => void (state.price *= 2n) },
};

export const query: Product.Query = {
  indexes: [["maker.city", "price"]],
  search: ["name"],
  copy: false,
};
