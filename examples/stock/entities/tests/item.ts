import { at, entity, equal, query, refuses, test } from "quokka:test";

const listed = (id: string, pieces: number) => entity("item", id).given({ name: id, price: 1200n, pieces, holds: [] });

test("pieces held for one cart are not available to another", () => {
  const mug = listed("mug", 3);
  mug.hold({ cart: "ann", count: 2 });
  refuses(() => mug.hold({ cart: "bob", count: 2 }), "out_of_stock", { free: 1 });
  equal(mug.sell({ cart: "ann" }), { total: 2400n });
  mug.is({ pieces: 1, holds: [] });
});

test("a hold expires after 15 minutes", () => {
  const mug = listed("mug", 1);
  const { until } = mug.hold({ cart: "ann", count: 1 });
  at(until, () => {
    refuses(() => mug.sell({ cart: "ann" }), "not_held");
    mug.hold({ cart: "bob", count: 1 });
  });
});

test("a query finds items that are low in stock", () => {
  entity("item", "mug").list({ name: "Mug", price: 1200n, pieces: 2 });
  entity("item", "cup").list({ name: "Cup", price: 900n, pieces: 50 });
  equal(query("item", { "pieces[lt]": 10 }).map(({ state }) => state.name), ["Mug"]);
});

test("an order sells all its items or none", () => {
  const [mug, cup, order] = [listed("mug", 3), listed("cup", 3), entity("order", "o-1")];
  const place = () => order.place({ cart: "ann", items: ["mug", "cup"] });
  mug.hold({ cart: "ann", count: 2 });
  refuses(place, "not_held");
  mug.is({ pieces: 3 });
  cup.hold({ cart: "ann", count: 1 });
  equal(place(), { total: 3600n });
  equal(query("order", { cart: "ann" }).length, 1);
});
