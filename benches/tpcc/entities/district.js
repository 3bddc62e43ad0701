// Id: WAREHOUSE-DISTRICT. The root of New-Order, Payment and Stock-Level.
// The NEW-ORDER table is the range from `next_delivery` to `next_order` - 1.
import { contact, integer, load, middle, record } from "./lib/common.js";

const customerNumber = integer(1, 3000);
const newOrder = record({
  customer: customerNumber,
  lines: { type: "array", minItems: 5, maxItems: 15, items: record({ item: integer(1, 999999), quantity: integer(1, 10) }) },
});

export const commands = {
  load,

  // The steps of clause 2.4.2.2 in their order. Each result is used at once.
  new_order: {
    request: newOrder,
    uses: ["warehouse", "item", "customer.order", "stock.take", "order.create"],
    handle(state, { customer, lines }, context) {
      const { tax } = context.read("warehouse", `${state.warehouse}`);
      const order = state.next_order++;
      const buyer = context.run("customer", `${context.entityId}-${customer}`, "order", { order });
      const stored = [], shown = [];
      for (const { item, quantity } of lines) {
        const found = context.read("item", `${item}`);
        if (!found) throw reject("invalid_item", "Item number is not valid");
        const { name, price, data } = found;
        const request = { district: state.number, quantity };
        const stock = context.run("stock", `${state.warehouse}-${item}`, "take", request);
        const amount = quantity * price;
        stored.push({ item, supplier: state.warehouse, quantity, amount, info: stock.info });
        const brand = data.includes("ORIGINAL") && stock.original ? "B" : "G";
        shown.push({ name, price, left: stock.left, brand });
      }
      context.run("order", `${context.entityId}-${order}`, "create", {
        customer,
        entered: context.now,
        carrier: null,
        delivered: null,
        line_count: lines.length,
        lines: stored,
      });
      const sum = stored.reduce((sum, line) => sum + line.amount, 0);
      const total = Math.round(sum * (1 - buyer.discount / 1e4) * (1 + (tax + state.tax) / 1e4));
      return { order, ...buyer, total, lines: shown };
    },
  },

  // Reads the last 20 orders and their stocks, about 220 entities.
  stock_level: {
    reads: true,
    request: record({ threshold: integer(10, 20) }),
    uses: ["order", "stock"],
    handle({ warehouse, next_order }, { threshold }, context) {
      const items = new Set();
      for (let order = next_order - 20; order < next_order; order++) {
        const { lines } = context.read("order", `${context.entityId}-${order}`);
        for (const { item } of lines) items.add(item);
      }
      const isLow = (item) => context.read("stock", `${warehouse}-${item}`).quantity < threshold;
      return { low: [...items].filter(isLow).length };
    },
  },

  payment: {
    request: {
      type: "object",
      properties: { customer: customerNumber, last: { type: "string", pattern: "^[A-Z]{1,16}$" }, amount: integer(100, 500000) },
      required: ["amount"],
    },
    uses: ["warehouse.pay", "last_name", "customer.pay"],
    handle(state, { customer, last, amount }, context) {
      const warehouse = context.run("warehouse", `${state.warehouse}`, "pay", { amount });
      state.ytd += amount;
      const number = customer ?? middle(context.read("last_name", `${context.entityId}-${last}`));
      const payer = context.run("customer", `${context.entityId}-${number}`, "pay", { amount, note: `${warehouse.name}    ${state.name}` });
      return { warehouse, district: contact(state), number, customer: payer };
    },
  },

  // Returns the oldest undelivered order, or 0 if there is none.
  take_oldest: {
    internal: true,
    handle: (state) => (state.next_delivery < state.next_order ? state.next_delivery++ : 0),
  },
};
