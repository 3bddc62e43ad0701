// Id: the warehouse number. The root of Delivery.
import { contact, integer, load, record } from "./lib/common.js";

const districts = ({ entityId }) => [1, 2, 3, 4, 5, 6, 7, 8, 9, 10].map((number) => `${entityId}-${number}`);

export const commands = {
  load,
  pay: {
    internal: true,
    handle(state, { amount }) {
      state.ytd += amount;
      return contact(state);
    },
  },

  delivery: {
    request: record({ carrier: integer(1, 10) }),
    uses: ["district.take_oldest", "order.deliver", "customer.deliver"],
    handle(state, { carrier }, context) {
      const orders = districts(context).map((district) => {
        const order = context.run("district", district, "take_oldest");
        if (order === 0) return 0;
        const { customer, amount } = context.run("order", `${district}-${order}`, "deliver", { carrier });
        context.run("customer", `${district}-${customer}`, "deliver", { amount });
        return order;
      });
      return { orders };
    },
  },
};
