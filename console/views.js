// The Views screen: queries, lag and dead letters.

import { address, path, request, stream, withQuery } from "./api.js";
import {
  badge, button, card, cell, copier, count, documentHref, empty, failure, fill, form, h, input,
  labelled, link, main, notice, renew, repeat, search, select, side, table,
} from "./dom.js";
import { member, parse } from "./json.js";

const PAGE = 50;
/** Reserved parameter names. A column with such a name is compared using `[eq]`. */
const RESERVED = /^(limit|cursor|wait|q|min|count|order|by|sum|avg|max)$/;
const COMPARISONS = [
  ["eq", "="], ["gt", ">"], ["gte", "≥"], ["lt", "<"], ["lte", "≤"],
  ["prefix", "starts with"], ["in", "one of"], ["is", "is null"],
];

/**
 * Renders a view's status, as returned by `GET /v1/views`.
 * @type {(status: any) => any[]}
 */
export const statusBadges = ({ status, lag_events, lag_seconds, dead_letters }) => [
  badge({ running: "good", stopped: "bad" }[String(status)] ?? "warn", status),
  badge(lag_seconds > 5 ? "warn" : "quiet", lag_events > 0
    ? `${count(lag_events, "event")}, ${(+lag_seconds).toFixed(1)} s behind`
    : "up to date"),
  dead_letters > 0 && badge("bad", count(dead_letters, "dead letter")),
];

/** @param {Place} place */
export async function views(place) {
  const { offer, parts, signal } = place;
  const isOperator = offer.has("/v1/views");
  /** @type {() => Promise<any[]>} */
  const statuses = async () => (isOperator ? (await request("/v1/views", {}, signal)).views : []);
  const all = await statuses();
  const names = [...new Set([...offer.views.keys(), ...all.map(({ view }) => view)])];
  const name = parts[0] || names[0];
  const links = names.map((it) => {
    const letters = all.find(({ view }) => view === it)?.dead_letters;
    return link(path`#/views/${it}`, it === name, it, letters > 0 && badge("bad", letters));
  });
  const list = links.length > 0 && side("Views", links);
  const lack = offer.lack("read views", "view", name);
  if (!names.includes(name)) return [list, main(name ?? "Views", null, lack)];
  const [state, errorBox, reason, letters] = [h("div.tools"), h("div"), h("div"), h("div")];
  const lettersPath = path`/v1/admin/views/${name}/dead-letters`;
  const resultBox = h("div", { role: "status" });
  /** @type {Settle} */
  const settle = (how, entity) => async () => {
    const question = `Permanently skip failed events of ${entity ?? "all entities"} in ${name}?`;
    if (how === "skip" && !confirm(question)) return;
    const done = how === "skip" ? "Failed events skipped." : "Retrying. Failures will stay listed.";
    fill(resultBox, await request(`${lettersPath}/${how}`, { entity }, signal, "POST")
      .then(refresh).then(() => notice("quiet", done), failure));
  };
  async function refresh() {
    const status = (await statuses()).find(({ view }) => view === name);
    if (!status) return;
    renew(state, statusBadges(status));
    renew(reason, status.reason && notice("bad", "The view has stopped", h("p", status.reason)));
    const total = status.dead_letters;
    renew(letters, total > 0 && deadLetters(await request(lettersPath, {}, signal), total, settle));
    if (!total) links[names.indexOf(name)].querySelector(".badge")?.remove();
  }
  if (isOperator) repeat(2000, signal, errorBox, refresh);
  const columns = offer.views.get(name);
  return [list, main(name, state, errorBox, reason, resultBox, letters,
    columns ? await results(place, name, columns) : lack,
    !isOperator && offer.refusal("see view status or dead letters", "admin:views"))];
}

/** @type {(response: { dead_letters: any[] }, total: number, settle: Settle) => HTMLElement} */
function deadLetters({ dead_letters }, total, settle) {
  const rows = dead_letters.slice(0, PAGE).map(({ entity_type, entity_id, version, reason }) => {
    const entity = `${entity_type}/${entity_id}`;
    return [
      h("a.code", { href: documentHref(entity_type, entity_id, version) }, entity),
      cell(version),
      h("td.long", reason),
      h("div.item",
        button("Retry", settle("retry", entity)), button("Skip", settle("skip", entity))),
    ];
  });
  return card("Dead letters",
    [button("Retry all", settle("retry")), button("Skip all", settle("skip"))],
    table(["entity", "version", "error", ""], rows),
    total > rows.length && empty(`And ${count(total - rows.length)} more.`));
}

/**
 * Renders query results. The query string in the console's URL is passed to the server.
 * @type {(place: Place, name: string, columns: Columns) => Promise<any[]>}
 */
async function results({ query, signal }, name, columns) {
  const [errorBox, found] = [h("div"), h("div")];
  const place = path`/v1/views/${name}`;
  const asked = new URLSearchParams([...query]);
  if (!asked.has("limit")) asked.set("limit", String(PAGE));
  /** @type {(more: object) => string} */
  const href = (more) => {
    const next = new URLSearchParams([...query]);
    for (const [key, value] of Object.entries({ cursor: "", ...more })) next.set(key, value);
    return withQuery(path`#/views/${name}`, next);
  };
  /** @type {(column: string, isSortable: boolean) => any} */
  const head = (column, isSortable) => {
    const [isUp, isDown] = [column, `-${column}`].map((order) => query.get("order") === order);
    const order = isUp ? `-${column}` : isDown ? "" : column;
    const arrow = isUp ? " ↑" : isDown && " ↓";
    return isSortable ? h("a", { href: href({ order }) }, column, arrow) : column;
  };
  /** @type {(page: any) => void} */
  function draw({ documents, groups, next }) {
    /** @type {any[]} */
    const rows = documents ?? groups.map(flat);
    const names = documents ? Object.keys(columns) : Object.keys(rows[0] ?? {});
    const heads = names.map((it) => head(it, !documents || "type" in columns[it]));
    const cells = rows.map((row) => names.map((it) => cell(member(row, it))));
    renew(found,
      h("div.card", rows.length ? table(heads, cells) : empty("No results.")),
      h("div.pages",
        query.has("cursor") && h("a.button", { href: href({}) }, "First page"),
        next && h("a.button", { href: href({ cursor: next }) }, "Next page")));
  }
  try {
    draw(await request(place, asked, signal));
    repeat(1000, signal, errorBox, async () => {
      for await (const pages of stream(place, asked, signal)) {
        fill(errorBox);
        draw(parse(pages[pages.length - 1]));
      }
    });
  } catch (error) {
    fill(errorBox, failure(error));
  }
  const copy = copier(() => address(withQuery(place, asked)), "Copy URL");
  return [queryForm(name, columns, query, copy), errorBox, found];
}

/**
 * Flattens a group's aggregates into fields such as `sum.price`.
 * @type {(group: any) => any}
 */
const flat = (group) => Object.fromEntries(Object.entries(group).flatMap(([key, value]) =>
  ["sum", "avg", "min", "max"].includes(key) && value?.constructor === Object
    ? Object.entries(value).map(([column, aggregate]) => [`${key}.${column}`, aggregate])
    : [[key, value]]));

/** @type {(view: string, columns: Columns, query: URLSearchParams, copy: Node) => HTMLElement} */
function queryForm(view, columns, query, copy) {
  /** @type {(kinds: RegExp) => string[][]} */
  const named = (kinds) =>
    Object.keys(columns).filter((it) => kinds.test(columns[it].type ?? "")).map((it) => [it]);
  const conditions = h("div.conditions");
  /** @type {(column?: string, comparison?: string, value?: string) => any} */
  const add = (column, comparison = "eq", value) => {
    const line = h("div.item",
      select("Column", named(/./), column),
      select("Comparison", COMPARISONS, comparison),
      input("Value", { value }),
      button("×", () => (line.remove(), adder.focus()), { "aria-label": "Remove" }));
    return conditions.appendChild(line);
  };
  for (const [key, value] of query) {
    const [column, comparison] = key.split(/[[\]]/);
    if (!RESERVED.test(key)) add(column, comparison, value);
  }
  const adder = button("Add filter", () => add().firstChild.focus());
  const words = search("Search", { id: "words", value: query.get("q") });
  const by = select("group by", [[""], ...named(/./).slice(1)], query.get("by"));
  const sum = select("sum", [[""], ...named(/integer|number/)], query.get("sum"));
  const find = () => {
    const count = by.value || sum.value ? "true" : "";
    const next = new URLSearchParams({ q: words.value, by: by.value, sum: sum.value, count });
    for (const line of conditions.children) {
      const [column, comparison, value] = [...line.children].map((it) => it.value);
      const isPlain = comparison === "eq" && !RESERVED.test(column);
      const key = isPlain ? column : `${column}[${comparison}]`;
      next.append(key, comparison === "is" ? "null" : value);
    }
    location.hash = withQuery(path`#/views/${view}`, next);
  };
  return form("card.query", find, conditions, h("div.tools",
    adder, words, labelled(by), labelled(sum),
    h("button.primary", { id: "find" }, "Run query"), copy),
    h("small", "Filters, sorting and grouping need an index. Search needs search columns."));
}
