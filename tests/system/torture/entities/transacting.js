// Appended to payer.js and member.js. Each transaction returns a trace for the checker: `wrote` has
// the events that its calls must have written, and `saw` the committed values that it relied on.
function tracer(context) {
  const trace = { wrote: [], saw: [] };
  const see = (entity, field, value) => {
    if (!trace.wrote.some(([other]) => other === entity)) trace.saw.push([entity, field, value ?? null]);
  };
  const run = (entity, command, request) => {
    const response = context.run(...entity.split("/"), command, request);
    for (const seen of response?.saw ?? []) see(...seen);
    if (command === "deposit") see(entity, "balance", response.balance - request.amount);
    trace.wrote.push(...(response?.wrote ?? []), [entity, command]);
  };
  return { trace, see, run };
}

// Runs the steps of its request, and catches their rejections unless they are required.
function performer() {
  const uses = {
    payer: ["pay", "hold", "confirm", "promise", "payout", "later"],
    member: ["join", "change", "leave", "later"],
    journal: ["note"],
  };
  return {
    uses: Object.entries(uses).flatMap(([type, names]) => names.map((name) => `${type}.${name}`)),
    handle(state, { steps, email }, context) {
      const { trace, see, run } = tracer(context);
      const caught = [];
      for (const { call, required } of steps) {
        try {
          run(...call);
        } catch ({ code, details }) {
          for (const seen of details?.saw ?? []) see(...seen);
          if (code === "entity-not-found" || code === "erased") see(call[0], "team", null);
          if (required) throw reject("refused", code, { saw: trace.saw });
          caught.push(code);
        }
      }
      if (email) state.email = email; // If it is taken, all steps are rolled back.
      return { ...trace, caught };
    },
  };
}

function later(state, { name, ms, run, request }, context) {
  context.schedule(name, { in: ms, run, request });
}
