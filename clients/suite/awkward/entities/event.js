// Field names and strings that need escaping or renaming in every language.

const description = 'ends */ a comment, """ a text \\ `${x}` \\u12 \\N\r\nand\u2028a\0line\n\n    code "';
const names = [
  "type", "class", "from", "self", "Self", "crate", "func", "None", "a-b", "a_b", "aB", "A_B", "1st",
  "__proto__", "__hidden", "constructor", "größe", "名前", "ﬁ", "😀", "", "_", "-", "a b", "a,b", 'a"b',
  "a\\b", "a`b", "a\nb", "$ref", "int", "str", "list", "MarshalJSON", "watch", "erase",
];

export const state = {
  type: "object",
  description,
  properties: Object.fromEntries(
    names.map((name) => [name, { type: "integer", format: "int64", description }]),
  ),
  required: ["type", "a-b", "__proto__"],
};

const shadows = {
  type: "object",
  description,
  properties: { int: { type: "string" }, str: { type: "integer" }, text: { type: "string" } },
};

export const commands = {
  put: {
    creates: "if-missing",
    request: state,
    response: { type: "string", enum: names, description },
    rejects: { "a.b": state, "a:b": shadows, "a-b": { type: "null" }, a_b: {}, A_B: true, type: {} },
    handle: () => "type",
  },
};

export const query = {};
