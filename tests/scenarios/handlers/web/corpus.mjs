// Uses of the web globals whose results must equal those of Node.js, which are in node.txt.
// After a change, run this in this directory:
//
//   node -e 'import("./corpus.mjs").then((it) => console.log(it.run().join("\n")))' >node.txt

const COMPONENTS = "href origin protocol username password host hostname port pathname search hash";
const parts = (url) => COMPONENTS.split(" ").map((name) => url[name]).join("|");
const bytes = (hex) => Uint8Array.from(hex.match(/../g) ?? [], (pair) => parseInt(pair, 16));
const cases = [];
const each = (name, inputs, run) =>
  inputs.forEach((input, at) => cases.push([`${name} ${at}`, () => run(input)]));
const all = (name, functions) => each(name, functions, (run) => run());

each("parse", [
  ["HTTPS://User:P%40ss@EXAMPLE.com:443/a/./b/../c d?x=ä 'y'#f g"],
  ["http://example.com:8080"], ["http://münchen.example/straße"], ["http://[::FFFF:1.2.3.4]:81/"],
  ["http://0x7f.1/"], ["  http://a.example/\tb\n  "], ["http:\\\\a.example\\b"], ["ws://a:80/?#"],
  ["mailto:a@b.example?subject=x y"], ["data:text/plain;base64,YQ=="], ["file:///a/../b"],
  ["app://Host/a/../b"], ["blob:https://a.example/id"], ["blob:blob:https://a.example/id"],
  ["http://a/\ud800?\udc00"], ["http://a/%2e%2E/%zz"], ["http://a/\0"],
  ["../x?y#z", "http://a.example/b/c/d?q"], ["//b.example", "https://a.example/c"],
  ["", "http://a/b?c#d"], ["?", "http://a/b?c#d"], ["http://a", undefined],
  ["/path"], [""], ["http://"], ["http://a b/"], ["http://a:65536"], ["http://1.2.3.4.5"],
  ["http://a", "nonsense"], ["http://a", null], ["x", "mailto:a@b"], [],
  ["///example.org/path", "http://example.org/"], ["/\\//a/b", "https://c/"], ["///", "http://a/"],
], (input) => parts(new URL(...input)));

each("assign", [
  ["href", "ftp://b/?z=1"], ["href", "nonsense"], ["origin", "http://b"], ["protocol", "https"],
  ["protocol", "app:"], ["username", "a@ä"], ["password", ""], ["host", "b.example:80"],
  ["host", "b c"], ["hostname", "B.example"], ["port", ""], ["port", "90x"], ["port", 70000],
  ["pathname", "x y/../z?#"], ["pathname", ""], ["search", "a b=#ä"], ["search", ""],
  ["search", "??a"], ["hash", "#a b"], ["hash", ""],
], ([name, value]) => {
  const url = new URL("http://u:p@a.example:81/path?q=1#h");
  const { searchParams } = url;
  url[name] = value;
  return [parts(url), [...searchParams], searchParams === url.searchParams];
});

each("query", [
  "?a=1&b=2&a=3", "??a", "a&&=&=b&c==d", "a+b=c+d%2B%20", "%zz=%4&%C3%A4=%c3&%F0%9F%98=a%A4",
  "%EF%BB%BFa=%00", "k=*-._~!'()/:@😀\ud800", undefined, 12, { b: 1, a: [2, 3], c: undefined },
  [["a", 1], ["a", null]], new Map([["a", "b"]]), [["a"]], [["a", "b", "c"]], ["ab"],
], (init) => {
  const query = new URLSearchParams(init);
  return [`${query}`, [...query], query.size];
});

each("edit", [
  (query) => query.append("a b", "&="), (query) => query.set("b", "x"),
  (query) => query.set("new", ""), (query) => query.delete("b"), (query) => query.delete("b", 3),
  (query) => query.sort(), (query) => [query.get("b"), query.get("z"), query.getAll("b")],
  (query) => [query.has("a"), query.has("b", "3"), query.has("b", "4"), query.has("a", undefined)],
  (query) => [[...query.keys()], [...query.values()], Object.fromEntries(query)],
  (query) => ["a", "b"].forEach((name) => query.delete(name)),
  (query) => query.append("a"), (query) => query.get(), (query) => query.set(Symbol(), 1),
  (query) => void ([...query][0][0] = "changed"), (query) => `${new URLSearchParams(query)}`,
  (query) => query.forEach((value, name, same) => same.delete(name, value)),
  (query) => Array.from(query, ([name]) => (query.delete(name), name)),
], (edit) => {
  const url = new URL("http://a/?b=2&a=~%20&b=3#h");
  return [edit(url.searchParams), url.href, url.searchParams.size];
});

all("url", [
  () => [URL.canParse("a"), URL.canParse("a", "http://b"), `${new URL(new URL("http://a"))}`],
  () => ({ url: new URL("http://a/?b"), keys: Object.keys(new URL("http://a")) }),
  () => [new URL("a:b"), new URLSearchParams(), new TextEncoder(), new TextDecoder(), crypto]
    .map((value) => Object.prototype.toString.call(value)),
  () => new (class extends URL { name = this.hostname; })("http://a").name,
  () => URL("http://a"),
  () => URL.prototype.href,
]);

each("encode", [undefined, "", "aä€😀\0", "\ud800a\udc00", null, 12], (text) => [
  ...new TextEncoder().encode(text),
]);
each("encodeInto", [0, 1, 2, 3, 6, 7, 9, 10, 12], (size) => {
  const target = new Uint8Array(size);
  const { read, written } = new TextEncoder().encodeInto("aä😀\ud800", target);
  return [read, written, [...target]];
});
const ENCODED = [
  "", "61c3a4e282acf09f988000", "efbbbfefbbbf61", "61ff62", "c0af", "e282", "e28261", "eda080",
  "f4908080", "f09f98", "80bf", "efbfbd",
];
each("decode", ENCODED, (hex) => [{}, { ignoreBOM: true }].map((options) =>
  new TextDecoder("utf-8", options).decode(bytes(hex))));
each("fatal", ENCODED, (hex) => new TextDecoder("UTF8", { fatal: true }).decode(bytes(hex)));
each("stream", ENCODED, (hex) => {
  const decoder = new TextDecoder();
  const next = (byte) => decoder.decode(Uint8Array.of(byte), { stream: true });
  return [Array.from(bytes(hex), next).join("") + decoder.decode(), decoder.decode(bytes(hex))];
});
all("decoder", [
  () => [new DataView(bytes("61626364").buffer, 1, 2), bytes("6162").buffer, Uint16Array.of(0x6261)]
    .map((input) => new TextDecoder().decode(input)),
  () => ["encoding", "fatal", "ignoreBOM"].map((name) => new TextDecoder(" utf8 ")[name]),
  () => new TextDecoder().decode("text"),
  () => new TextDecoder("nonsense"),
  () => ["", "a", "ab", "abc"].map((start) => {
    const text = start + "😀".repeat(40_000);
    const decoder = new TextDecoder("utf-8", { fatal: true });
    return decoder.decode(new TextEncoder().encode(text)) === text;
  }),
  () => new TextDecoder().decode(new Uint8Array(200_000).fill(0xe2)).length,
]);

each("btoa", ["", "a", "ab", "abc", "\0\xff\xfe", "€", null], (text) => btoa(text));
each("atob", [
  "", "YQ==", "YQ", "YR", " Y\tW\nJ j ", "AP/+", "YQ=", "Y", "YQ==YQ==", "AP_-", "====", "ä", null,
], (text) => atob(text));
all("base64", [() => atob(btoa("\xe4".repeat(10_000))) === "\xe4".repeat(10_000), () => btoa()]);

// Shows types, holes and shared references, which JSON would hide.
const shape = (value, seen = []) => {
  if (Object(value) !== value) return `${typeof value} ${Object.is(value, -0) ? "-0" : value}`;
  if (seen.includes(value)) return `#${seen.indexOf(value)}`;
  seen.push(value);
  const inner =
    value instanceof Map || value instanceof Set ? [...value]
    : value instanceof ArrayBuffer ? [...new Uint8Array(value)]
    : ArrayBuffer.isView(value) ? [value.buffer, value.byteOffset, value.byteLength]
    : value instanceof Error ? [value.name, value.message, value.cause]
    : value instanceof RegExp ? [`${value}`, value.lastIndex]
    : [Array.isArray(value) ? value.length : Object.getPrototypeOf(value).valueOf.call(value)];
  const members = [...inner, ...Object.entries(value).flat()].map((part) => shape(part, seen));
  return `${Object.getPrototypeOf(value).constructor.name}(${members})`;
};
each("clone", [
  () => [undefined, null, -0, NaN, 2n ** 70n, "a", true],
  () => Object.defineProperty([1, , 3, ,], "map", { value: "own", enumerable: true }),
  () => JSON.parse('{ "__proto__": { "a": 1 }, "toString": 2, "constructor": 3 }'),
  () => ({ get a() { delete this.b; return 1; }, b: 2, [Symbol()]: 3 }),
  () => Object.assign(Object.create(null), { a: 1 }),
  () => new (class Money { cents = 1; get [Symbol.toStringTag]() { return "Money"; } })(),
  () => Object.create(Date.prototype),
  () => { const ring = { map: new Map() }; ring.map.set(ring, new Set([ring])); return ring; },
  () => { const date = new Date(5); return [date, date, new Date(NaN)]; },
  () => [Object.assign(/a/gi, { lastIndex: 2 }), Object(1), Object("ab"), Object(true), Object(1n)],
  () => { const { buffer } = bytes("01020304"); return [new Int16Array(buffer, 2), buffer]; },
  () => [new DataView(bytes("010203").buffer, 1, 1), Float64Array.of(0.5)],
  () => Object.assign(new RangeError("a", { cause: { b: 1 } }), { code: 1 }),
  () => new (class Own extends Error { name = "Own"; })("a"),
  () => ({ a() {} }), () => Symbol(), () => Object(Symbol()), () => new WeakMap(),
  () => [].values(), () => (function* () {})(),
], (make) => {
  const value = make();
  const copy = structuredClone(value);
  return [copy !== value, shape(copy)];
});
all("transfer", [
  () => {
    const array = bytes("0102");
    return [[...structuredClone(array, { transfer: [array.buffer] })], array.length];
  },
  () => Object.isFrozen(structuredClone(Object.freeze({}))),
  () => structuredClone(),
]);

all("crypto", [
  () => /^\w{8}-\w{4}-4\w{3}-[89ab]\w{3}-[\da-f]{12}$/.test(crypto.randomUUID()),
  () => {
    const whole = new BigUint64Array(3);
    const middle = whole.subarray(1, 2);
    return [crypto.getRandomValues(middle) === middle, Array.from(whole, (it) => it > 0n)];
  },
  () => crypto.getRandomValues(new Uint8Array(65_536)).length,
  () => crypto.getRandomValues(new Uint16Array(32_769)),
  () => crypto.getRandomValues(new Float32Array(1)),
  () => crypto.getRandomValues(new DataView(new ArrayBuffer(1))),
]);

const escaped = (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;

/** One line for each case, with its result or the name of its error. */
export const run = () =>
  cases.map(([name, result]) => {
    try {
      return `${name}: ${JSON.stringify(result())}`.replace(/[^ -~]/g, escaped);
    } catch (error) {
      return `${name}: throws ${error.name}`;
    }
  });
