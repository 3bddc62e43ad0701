// Every marked line must be a type error, and no other line.

import * as testing from "quokka:test";
import { entity, equal, query, test } from "quokka:test";
import type { Product } from "../quokka";

test("a query returns typed documents, or groups", () => {
  const lamp = entity("product", "p1");
  lamp.put({ name: "Lamp", price: 20n });
  lamp.patch({ maker: { city: "Oslo" } });
  lamp.double();
  const [found] = query("product", { "maker.city": "Oslo" });
  equal([found.entity_id, found.version, found.state.price + 1n], ["p1", 3, 41n]);
  lamp.delete();
  equal(query<{ count: number }>("product", "count")[0].count, 0);
});

export function mistakes(): Product.Query[] {
  // @ts-expect-error: misspelt
  query("product")[0].state.prize;
  // @ts-expect-error: no such type
  query("prodcut");
  // @ts-expect-error: the generated view is not a view
  testing.view("_product");
  return [
    // @ts-expect-error: no such field
    { indexes: [["maker.cty"]] },
    // @ts-expect-error: no such kind of column
    { columns: { name: "json" } },
  ];
}
