// The root of transactions that have no state of their own.
import { USES, handle } from "./lib/steps.js";

export const commands = {
  open: { creates: "if-missing", handle() {} },
  nest: { creates: "if-missing", internal: true, uses: USES, handle },
  run: { creates: "if-missing", uses: [...USES, "desk.nest"], handle },
  look: { reads: true, uses: ["red", "blue", "red.get", "blue.get"], handle },
};
