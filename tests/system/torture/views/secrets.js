// The keys are personal data, and `map` does not return them again after a migration was edited.
const VARIANT = 0;

export default {
  from: ["member"],
  columns: { secret: "string" },
  totals: [{ by: ["secret"] }],
  map({ version, state: { secret, edit } }) {
    if (!secret) return null;
    const keys = [`${secret}/${version}/${edit}/${VARIANT}`, "all"];
    return keys.map((key) => ({ key, set: { secret } }));
  },
};
