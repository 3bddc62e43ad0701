// Calls each export of a library with the same arguments, and describes the results.

const ARGUMENTS = [
  () => [],
  () => [[3, 1, 2, 1], [1]],
  () => [[{ a: 2 }, { a: 1 }], "a"],
  () => [{ a: { b: 1 }, c: 2 }, "a"],
  () => [{ a: { b: 1 } }, { a: { c: 2 } }],
  () => ["Déjà vu", 2],
  () => ["6ba7b810-9dad-11d1-80b4-00c04fd430c8", "6ba7b810-9dad-11d1-80b4-00c04fd430c8"],
  () => [7, 2],
  () => ["+05:30", 1],
  () => [(a, b) => [a, b], 1],
];

function describe(value, isVarying) {
  if (typeof value?.safeParse === "function") {
    return ["a@example.org", 1, null, {}].map((it) => value.safeParse(it).success).join();
  }
  if (typeof value === "function") value = value(2);
  return isVarying ? value !== undefined : JSON.stringify(value);
}

export function results(library, { varying, unsupported }) {
  const names = Object.keys(library).filter((name) => !unsupported.includes(name));
  return Object.fromEntries(names.sort().map((name) => {
    const it = library[name];
    if (typeof it !== "function") return [name, typeof it];
    return [name, ARGUMENTS.map((given) => {
      try {
        // These spread their argument, which the manual lists as a difference for strings.
        const values = /^(loose|strict)?object$/i.test(name) ? given().map(Object) : given();
        const value = /^[A-Z]/.test(name) ? new it(...values) : it(...values);
        return describe(value, varying.includes(name)) ?? "undefined";
      } catch {
        return "throws";
      }
    })];
  }));
}
