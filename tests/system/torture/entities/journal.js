// Documents that are large compared to each change, so that they are stored as patches. model.py
// implements the same logic in Python.
import { documents } from "quokka:documents";

const BUILD = 0;
const mix = (sum, text) => [...text].reduce((sum, letter) => (sum * 31 + letter.charCodeAt(0)) % 1000000007, sum);

export const query = { columns: { chain: "integer" } };

export const commands = {
  patch: documents().patch,
  note: {
    creates: "if-missing",
    request: { type: "object", properties: { text: { type: "string" } }, required: ["text"] },
    handle(state, request, context) {
      if (request.text === "no") throw reject("no", "not this one", { count: state.count ?? 0 });
      state.count = (state.count ?? 0) + 1;
      state.chain = mix(state.chain ?? 7, context.commandId);
      (state.notes ??= []).push({ id: context.commandId, text: request.text });
      if (state.notes.length > 60) state.notes.shift();
      return { build: BUILD, count: state.count, size: state.notes.length };
    },
  },
};
