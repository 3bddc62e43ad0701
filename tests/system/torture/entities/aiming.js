// Appended to payer.js and member.js. These timers move no money. Clients and operators replace and
// cancel them, and their commands make outgoing calls.
function body(context, name, nonce) {
  const planned = context.task?.planned ?? null;
  return { entity: `${TYPE}/${context.entityId}`, name, nonce, planned };
}

function aim(state, { name, to, times, nonce }, context) {
  const target = to ? { on: ["payer", to] } : {};
  context.schedule(name, { ...times, ...target, run: "note", request: { nonce } });
}

function unaim(state, { name }, context) {
  context.cancel(name);
}

function note(state, { nonce }, context) {
  state.noted = (state.noted ?? 0) + 1;
  const name = `ping_${nonce}`;
  if (nonce % 3 === 0) context.call({ to: "provider", body: body(context, name, nonce) });
  if (nonce % 7 === 0) throw reject("unwelcome", "not this one");
}
