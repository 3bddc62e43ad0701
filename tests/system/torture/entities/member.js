// Members have unique values, serve as conditions, and are deleted and erased.
export const unique = {
  email: (state) => state.email /* SPELLING */ ?? null,
  slot: (state) => (state.nick == null ? null : [state.nick, state.level]),
};

export const query = {
  copy: !INDEXING,
  columns: {
    team: "string", email: "string", nick: "string", "tags[]": "string",
    rank: "integer", secret: "integer",
  },
  indexes: [["team", "email"], ["tags[]", "email"], ...(INDEXING ? [["nick"]] : [])],
};

// The secret must also vanish from the index of these elements. It never fits its column, and a
// rank does so only at times.
function retag(state) {
  state.rank = state.team === "t0" && state.nick == null ? "none" : 1;
  state.tags = ["member", state.team, state.nick, state.secret].filter((tag) => tag != null);
}

export const commands = {
  join: {
    creates: true,
    handle(state, request) {
      Object.assign(state, request, { blocked: false, level: LEVEL });
      retag(state);
    },
  },
  change: {
    handle(state, request) {
      const was = state.email;
      Object.assign(state, request);
      retag(state);
      return { was };
    },
  },
  leave: { handle: (state, request, context) => context.delete({ cancel: context.version % 2 === 0 }) },
  may_pay: {
    reads: true,
    handle(state, request, context) {
      if (state.blocked) throw reject("blocked", "the member is blocked");
      return { member: context.entityId, version: context.version };
    },
  },
  later: { handle: later },
  perform: performer(),
  apply: {
    handle(state, { nonce }, context) {
      const call = { to: "provider", body: body(context, "apply", nonce), then: "admitted" };
      const options = { method: "PUT", query: { nonce }, headers: { "x-nonce": `${nonce}` } };
      context.call("apply", { ...call, ...options });
    },
  },
  admitted: {
    handle(state, { body }) {
      state.nick = body.nick;
    },
  },
  aim: { handle: aim },
  unaim: { handle: unaim },
  note: { handle: note },
};
