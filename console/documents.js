// The Documents screen: lists entity types, and lists or queries the entities of one type.

import { path, request, withQuery } from "./api.js";
import {
  cell, count, documentHref, empty, fill, form, h, input, labelled, latest, link, linkButton, main,
  pages, replaceHash, search, side, table, time,
} from "./dom.js";
import { entity } from "./entity.js";
import { isObject, member } from "./json.js";
import { heading, queryForm, results } from "./views.js";

const PAGE = 50;
const COLUMNS_MAX = 6;
const FIELDS_MAX = 100;
/** @type {Map<string, Set<string>>} The columns that the user has chosen, by type. */
const chosenColumns = new Map();
/** Fields of a state that a query must prefix with `$.`. */
const AMBIGUOUS = /^(key$|committed_at$|entity_|-)/;
/** Fields of a state that a query cannot name. */
const UNNAMEABLE = /[.,[]/;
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

/**
 * Without a query, shows the listing, which is current even while the type is being indexed.
 * @type {(place: Place, type: Type) => Promise<HTMLElement>}
 */
async function list({ offer, query, signal }, { name, idMax, mayRead, isQueryable, commands }) {
  const [errorBox, found] = [h("div"), h("div")];
  const [api, here] = [path`/v1/entities/${name}`, path`#/documents/${name}`];
  let after = query.get("after");
  const from = search("Go to id", {
    value: query.get("from"), pattern: "[\\w\\-]*", maxlength: idMax, "data-first": true,
  });
  query.delete("after");
  query.delete("from");
  const source = { name, api, here, query, signal };
  /** @type {(entities: any[]) => any} */
  const draw = (entities) => rows(source, entities, isQueryable);
  const load = latest(signal, errorBox, async () => {
    if (!mayRead) return fill(found, offer.refusal("list these documents", `read:${name}`));
    if (!from.validity.valid) return fill(found, empty("Use only letters, digits, _ and -."));
    const start = after ?? before(from.value, idMax);
    const wanted = { after: start, limit: PAGE, include: "state" };
    const { entities, next } = await request(api, wanted, signal);
    replaceHash(withQuery(here, { from: from.value, after }));
    const none = next || start ? "No documents on this page." : "No documents yet.";
    fill(found, h("div.card", entities.length ? draw(entities) : empty(none)),
      pages(after, next, (after) => withQuery(here, { after })));
  });
  if (isQueryable && [...query].some(([key, value]) => value && key !== "limit")) {
    fill(found, await results(source, draw));
  } else {
    from.oninput = () => ((after = null), load());
    await load();
  }
  const open = () => (location.hash = documentHref(name, from.value));
  const makers = commands.filter((command) => command.makesId).map((command) =>
    linkButton(path`#/send/${name}/${command.name}`, command.name));
  return main(name, [form("tools", open, from), h("div.senders", makers)],
    isQueryable && queryForm(source), errorBox, found, mayRead && !isQueryable &&
      h("small", "To filter these documents, add ", h("code", "export const query = {}"), "."));
}

/**
 * Renders entities as a table, with a list from which the user chooses its columns. Until then it
 * has the fields that the query names, and the first others. The query form suggests all fields.
 * @type {(source: Source, entities: any[], isQueryable?: boolean) => HTMLElement[]}
 */
function rows(source, entities, isQueryable) {
  const found = entities.flatMap(({ state }) =>
    isObject(state) ? Object.keys(state).slice(0, FIELDS_MAX) : []);
  const keys = [...new Set(found)].slice(0, FIELDS_MAX);
  const queried = [...source.query.keys(), ...source.query.get("order")?.split(",") ?? []]
    .map((name) => name.replace(/^-?(\$\.)?/, "").split(/[.[]/)[0]);
  const isQueried = (/** @type {string} */ key) => Number(queried.includes(key));
  const first = [...keys].sort((a, b) => isQueried(b) - isQueried(a)).slice(0, COLUMNS_MAX);
  const chosen = new Set(chosenColumns.get(source.name) ?? first);
  /** @type {(key: string) => string} */
  const field = (key) => (UNNAMEABLE.test(key) ? "" : key.replace(AMBIGUOUS, "$$.$&"));
  /** @type {(columns: string[]) => string[]} */
  const fields = (columns) =>
    (isQueryable ? ["entity_id", ...columns.map(field), "entity_version", "committed_at"] : []);
  const draw = () => {
    const columns = keys.filter((key) => chosen.has(key));
    const labels = ["id", ...columns.map((key) => key.slice(0, 40)), "version", "updated"];
    const heads = labels.map((label, at) => heading(source, fields(columns)[at], label));
    return table(heads, entities.map(({ entity_id, state, version, committed_at }) => [
      h("a.code", { href: documentHref(source.name, entity_id) }, entity_id),
      ...columns.map((key) => cell(member(state, key))),
      h("td.number.dim", version),
      h("td.dim", time(committed_at)),
    ]));
  };
  const shown = h("div", draw());
  const choices = keys.map((key) => labelled(input(key.slice(0, 40), {
    type: "checkbox",
    checked: chosen.has(key),
    onchange: () => {
      if (!chosen.delete(key)) chosen.add(key);
      chosenColumns.set(source.name, chosen);
      fill(shown, draw());
    },
  })));
  const chooser = h("details", h("summary", `Choose among ${count(keys.length, "field")}`),
    h("div.tools", choices));
  const options = fields(keys).map((value) => h("option", { value }));
  const hasChoice = keys.length > COLUMNS_MAX || chosenColumns.has(source.name);
  return [shown, ...(hasChoice ? [chooser] : []), h("datalist", { id: "fields" }, options)];
}
