// The Documents screen: lists entity types, and the entities of one type in id order.

import { path, request, withQuery } from "./api.js";
import {
  cell, documentHref, empty, fill, form, h, latest, link, main, replaceHash, search, side, table,
  time,
} from "./dom.js";
import { entity } from "./entity.js";
import { isObject, member } from "./json.js";

const PAGE = 50;
const COLUMNS_MAX = 6;
/** The characters allowed in ids, in sort order. */
const LETTERS = "-0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz";

/** @param {Place} place */
export async function documents(place) {
  const { offer, parts } = place;
  const types = [...offer.types.values()].filter((type) => type.mayRead || type.hasHistory);
  const name = parts[0] || types[0]?.name;
  const type = types.find((type) => type.name === name);
  const links = types.map((it) => link(path`#/documents/${it.name}`, it === type, it.name));
  let content;
  if (type) content = await (parts[1] ? entity(place, type, parts[1]) : list(place, type));
  else content = main(name ?? "Documents", null, offer.lack("read documents", "read", name));
  return [links.length > 0 && side("Types", links), content];
}

/**
 * Returns the greatest possible id before `id`, because a listing starts after an id, not at it.
 * @type {(id: string, idMax: number) => string}
 */
function before(id, idMax) {
  const letter = LETTERS[LETTERS.indexOf(id.slice(-1)) - 1];
  return letter ? (id.slice(0, -1) + letter).padEnd(idMax, "z") : id.slice(0, -1);
}

/** @type {(place: Place, type: Type) => Promise<HTMLElement>} */
async function list({ offer, query, signal }, { name, idMax, mayRead, commands }) {
  const [errorBox, found] = [h("div"), h("div")];
  let after = query.get("after");
  const from = search("Go to id", {
    value: query.get("from"), pattern: "[\\w\\-]*", maxlength: idMax, "data-first": true,
  });
  const load = latest(signal, errorBox, async () => {
    if (!mayRead) return fill(found, offer.refusal("list these documents", `read:${name}`));
    if (!from.validity.valid) return fill(found, empty("Use only letters, digits, _ and -."));
    const start = after ?? before(from.value, idMax);
    const wanted = { after: start, limit: PAGE, include: "state" };
    const { entities, next } = await request(path`/v1/entities/${name}`, wanted, signal);
    const here = path`#/documents/${name}`;
    replaceHash(withQuery(here, { from: from.value, after }));
    const none = next || start ? "No documents on this page." : "No documents yet.";
    fill(found, h("div.card", entities.length ? rows(name, entities) : empty(none)), h("div.pages",
      after && h("a.button", { href: here }, "First page"),
      next && h("a.button", { href: withQuery(here, { after: next }) }, "Next page")));
  });
  from.oninput = () => ((after = null), load());
  const open = () => (location.hash = documentHref(name, from.value));
  await load();
  const makers = commands.filter((command) => command.makesId).map((command) =>
    h("a.button", { href: path`#/send/${name}/${command.name}` }, command.name));
  return main(name, [form("tools", open, from), h("div.senders", makers)], errorBox, found);
}

/**
 * Renders entities as a table, with the first fields of their states as columns.
 * @type {(type: string, entities: any[]) => HTMLElement}
 */
function rows(type, entities) {
  const keys = entities.flatMap(({ state }) =>
    isObject(state) ? Object.keys(state).slice(0, COLUMNS_MAX) : []);
  const columns = [...new Set(keys)].slice(0, COLUMNS_MAX);
  const heads = ["id", ...columns.map((key) => key.slice(0, 40)), "version", "updated"];
  return table(heads, entities.map(({ entity_id, state, version, committed_at }) => [
    h("a.code", { href: documentHref(type, entity_id) }, entity_id),
    ...columns.map((key) => cell(member(state, key))),
    h("td.number.dim", version),
    h("td.dim", time(committed_at)),
  ]));
}
