// The types `red` and `blue`: lists that only grow.
import { USES, append, handle, list } from "./lib/steps.js";
export { reshape } from "./lib/shape.js";

// In a bundle, `conditions` has what the conditions read, so that a replay returns that too.
function write(state, { value, conditions }, context) {
  const before = append(state, value, context);
  return conditions ? { before, conditions } : before;
}

function end(state, request, context) {
  context.delete();
  return list(state);
}

export const commands = {
  add: { creates: "if-missing", handle: write },
  push: { handle: write },
  end: { handle: end },
  get: { reads: true, handle: list },
  run: { creates: "if-missing", uses: [...USES, "desk.nest"], handle },
};
