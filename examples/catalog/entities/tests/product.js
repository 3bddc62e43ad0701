import { entity, equal, query, refuses, test } from "quokka:test";

const lamp = { sku: "L-1", name: "Desk lamp", category: "office", price: 4000, stock: 3 };

test("products are found and counted by their fields", () => {
  entity("product", "lamp").put(lamp);
  entity("product", "desk").put({ ...lamp, sku: "D-1", name: "Oak desk", price: 25000 });
  const cheap = query("product", { category: "office", "price[lt]": 10000 });
  equal(cheap.map(({ state }) => state), [lamp]);
  equal(query("product", "by=category&count"), [{ category: "office", count: 2 }]);
});

test("a patch cannot make a product invalid", () => {
  const product = entity("product", "lamp");
  product.put(lamp);
  product.patch({ price: 4500 });
  refuses(() => product.patch({ price: -1 }), "invalid-document");
  product.is({ name: "Desk lamp", price: 4500 });
});

test("two products cannot have the same SKU", () => {
  entity("product", "lamp").put(lamp);
  refuses(() => entity("product", "copy").put(lamp), "not-unique");
});

test("a sale cannot exceed the stock", () => {
  const product = entity("product", "lamp");
  product.put(lamp);
  equal(product.sell({ count: 2 }), { stock: 1 });
  refuses(() => product.sell({ count: 2 }), "out_of_stock", { stock: 1 });
});
