// Runs the steps in its request, such as `[["add", 1], ["run", "b", [["reject", "no"]]]]`. The
// response lists the results of those steps that have one.
const DEPTH = 10;

function deepest(depth = 0) {
  try {
    return deepest(depth + 1);
  } catch {
    return depth;
  }
}

function perform(depth, state, steps, context, results = []) {
  const actions = {
    add: (amount) => (state.n = (state.n ?? 0) + amount),
    set: (name, value) => void (state[name] = value),
    fill: (bytes) => void (state.text = "x".repeat(bytes)),
    log: (text) => console.log(text, context.entityId, state.n),
    // A resident state cannot record this, so the handler starts again.
    define: () => void Object.defineProperty(state, "n", { value: state.n ?? 0, writable: true, enumerable: true, configurable: true }),
    delete: () => context.delete(),
    reject(code) {
      throw reject(code, "rejected", { n: state.n ?? 0 });
    },
    throw(n = state.n) {
      if (n === state.n) throw new Error("broken");
    },
    run: (id, steps, kind = "any") => context.run("doc", id, `${kind}${depth + 1}`, steps),
    // The target depends on the state.
    next: (count, steps) => actions.run(`d${Math.abs(state.n ?? 0) % count}`, steps),
    read(id) {
      const found = context.read("doc", id);
      return found && (found.n ?? 0);
    },
    unless(id, steps) {
      if (actions.read(id) === null) perform(depth, state, steps, context, results);
    },
    try(step) {
      try {
        return actions[step[0]](...step.slice(1));
      } catch (error) {
        return error.code ?? "caught";
      }
    },
    repeat(count, step) {
      for (let index = 0; index < count; index++) actions[step[0]](...step.slice(1));
    },
    retry(step) {
      while (actions.try(step) === "caught");
    },
    later: (step) => void (async () => actions[step[0]](...step.slice(1)))(),
    undeclared: () => context.run("doc", "other", "plain", []),
    timer: (name, delay, steps) => context.schedule(name, { in: delay, run: "any0", request: steps }),
    aim: (name, id, steps) => context.schedule(name, { in: 0, on: ["doc", id], run: "plain", request: steps }),
    cancel: (name) => context.cancel(name),
    call: () => context.call("ask", { to: "bank", then: "answered" }),
    context: () => [context.task?.name ?? null, context.now, Math.random()],
    // Native code cannot be interrupted, so the process is killed.
    hang: () => "x".repeat(4e6).indexOf("x".repeat(2e6) + "y"),
    work(rounds) {
      for (let index = 0; index < rounds; index++);
    },
    // Runs a step while the handler holds much of its memory and most of its stack.
    strain(step) {
      const [memory, most] = [new Uint8Array(48 << 20).fill(1), deepest()];
      const descend = (left) => (left ? descend(left - 1) : actions[step[0]](...step.slice(1)));
      return [most, memory[0], ...(descend(Math.floor(most * 0.8)) ?? [])].flat(9);
    },
    spin() {
      for (;;);
    },
  };
  for (const [name, ...parameters] of steps) {
    const result = actions[name](...parameters);
    if (result !== undefined) results.push(result);
  }
  return results;
}

const KINDS = { any: "if-missing", new: true, old: false };

function uses(depth) {
  return ["doc", ...(depth < DEPTH ? Object.keys(KINDS).map((kind) => `doc.${kind}${depth + 1}`) : [])];
}

export const state = { type: "object", properties: { n: { type: "integer" } } };

export const unique = { name: (state) => state.name };

export const commands = {
  plain: { creates: "if-missing", handle: (state, steps, context) => perform(0, state, steps, context) },
  look: { reads: true, uses: ["doc"], handle: (state, steps, context) => perform(0, state, steps, context) },
  answered: {
    internal: true,
    uses: uses(0),
    handle: (state, { body }, context) => perform(0, state, body, context),
  },
};

for (let depth = 0; depth <= DEPTH; depth++) {
  for (const [kind, creates] of Object.entries(KINDS)) {
    commands[`${kind}${depth}`] = {
      creates,
      internal: depth > 0,
      uses: uses(depth),
      handle: (state, steps, context) => perform(depth, state, steps, context),
    };
  }
}
