// Id: WAREHOUSE-ITEM.
import { load } from "./lib/common.js";

export const commands = {
  load,
  take: {
    internal: true,
    handle(state, { district, quantity }) {
      state.quantity += state.quantity - quantity >= 10 ? -quantity : 91 - quantity;
      state.ytd += quantity;
      state.orders += 1;
      const original = state.data.includes("ORIGINAL");
      return { left: state.quantity, info: state.info[district - 1], original };
    },
  },
};
