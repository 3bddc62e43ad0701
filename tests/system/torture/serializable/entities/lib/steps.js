// Interprets the steps of a transaction, and returns what each one saw. A step is
// [kind, type, id, value], or [kind, steps, id] for a nested transaction.
import { SHAPE } from "./shape.js";

const COMMANDS = ["add", "push", "end", "get"];
export const USES = [
  ...["red", "blue"].flatMap((type) => [type, ...COMMANDS.map((name) => `${type}.${name}`)]),
  "tag.claim",
  "tag.drop",
];

export function list(state) {
  if (state.list && state.shape !== SHAPE) {
    throw new Error(`the state has schema version ${state.shape}, and the code has ${SHAPE}`);
  }
  return [...(state.list ?? [])];
}

// Returns the list as it was before.
export function append(state, value, context) {
  const before = list(state);
  if (!state.list) Object.assign(state, { list: [], shape: SHAPE });
  // The events of a large document are stored as patches.
  if (!before.length && context.entityId.endsWith("x")) {
    state.pad = Array.from({ length: 60 }, (_, index) => `${index}`.repeat(70));
  }
  if (value) state.list.push(value);
  return before;
}

function step([kind, type, id, value], state, context) {
  if (kind === "own") return append(state, value, context);
  if (kind === "read") {
    const found = context.read(type, id);
    return found && list(found);
  }
  try {
    if (kind === "nest" || kind === "undo") {
      return context.run("desk", id, "nest", { steps: type, undo: kind === "undo" });
    }
    return context.run(type, id, kind, { value });
  } catch (rejection) {
    if (rejection.code === "undone") return rejection.details;
    if (["entity-not-found", "erased", "not-unique"].includes(rejection.code)) return null;
    throw rejection;
  }
}

export function handle(state, { steps, undo }, context) {
  const results = steps.map((one) => step(one, state, context));
  if (undo) throw reject("undone", "the request asked for a rollback", results);
  return results;
}
