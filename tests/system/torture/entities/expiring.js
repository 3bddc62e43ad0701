// Counts its commands, each of which sets, moves or removes the time at which it expires.
export const commands = {
  touch: {
    creates: "if-missing",
    handle(state, { millis }, context) {
      state.pad ??= "x".repeat(600);
      state.name = context.entityId;
      state.until = millis === null ? null : Date.now() + millis;
      return (state.touches = (state.touches ?? 0) + 1);
    },
  },
  // For jobs. The document then no longer matches the filter.
  mark: {
    handle(state, { name }) {
      if (state.touches % 5 === 0) throw reject("fifth", "not now");
      state.mark = name;
    },
  },
  start: { handle: (state, job, context) => context.each(job.request.name, { ...job, then: "done" }) },
  done: { handle: (state, report, context) => context.task.name },
};
export const expires = (state) => state.until;
export const unique = { name: (state) => state.name };
export const query = {
  columns: { touches: "integer", mark: "string" },
  indexes: [["mark"]],
  totals: [{ by: [], sum: ["touches"] }],
};
