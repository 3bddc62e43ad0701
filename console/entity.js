// One document, with a version slider that shows each command's request, changes and response.

import { fetchReply, path, Problem, request, withQuery } from "./api.js";
import { changes, find } from "./changes.js";
import {
  badge, button, card, copier, count, documentHref, empty, failure, fill, h, input, latest, main,
  replaceHash, repeat, search, size, time,
} from "./dom.js";
import { brief, isObject, keyText, stringify } from "./json.js";
import { pending } from "./tasks.js";
import { tree } from "./tree.js";

/** How many versions are listed, and how many changes or matches are shown initially. */
const [LISTED, SHOWN] = [15, 20];

/** Reads an entity's versions: as events if the caller has permission, otherwise as states. */
class Versions {
  /**
   * @param {Type} type
   * @param {string} id
   * @param {AbortSignal} signal
   */
  constructor(type, id, signal) {
    this.path = path`/v1/entities/${type.name}/${id}`;
    this.hasHistory = type.hasHistory;
    this.signal = signal;
    /** @type {Map<number, any>} The most recently used versions. */
    this.kept = new Map();
  }

  /** @type {(query: object) => Promise<any[]>} */
  async events(query) {
    return (await request(`${this.path}/events`, query, this.signal)).events;
  }

  /** @type {(known: number) => Promise<number>} */
  async newest(known) {
    if (this.hasHistory) {
      if (known && !(await this.events({ after: known, limit: 1 })).length) return known;
      return (await this.events({ order: "desc", limit: 1 }))[0].version;
    }
    const headers = { "If-None-Match": `"${known}"` };
    const reply = await fetchReply(this.path, { signal: this.signal, headers });
    if (reply.status !== 200 && reply.status !== 304) throw new Problem(reply);
    return reply.value?.version ?? known;
  }

  /** @type {(version: number) => Promise<any>} */
  async at(version) {
    if (version === 0) return { state: null };
    const found = this.kept.get(version) ?? (await this.#read(version));
    this.kept.delete(version);
    this.kept.set(version, found);
    if (this.kept.size > 8) this.kept.delete([...this.kept.keys()][0]);
    return found;
  }

  /** @type {(version: number) => Promise<any>} */
  async #read(version) {
    if (this.hasHistory) {
      return (await this.events({ after: version - 1, limit: 1, include: "state" }))[0];
    }
    return request(this.path, { version }, this.signal).catch((error) => {
      if (error.status === 404) return { state: null };
      throw error;
    });
  }
}

/** @type {(place: Place, type: Type, id: string) => Promise<HTMLElement>} */
export async function entity({ offer, query, signal }, type, id) {
  const title = [h("a", { href: path`#/documents/${type.name}` }, type.name), " / ", id];
  const versions = new Versions(type, id, signal);
  /** @type {(exists: boolean) => HTMLElement} */
  const senders = (exists) => h("div.senders", type.commands
    .filter((command) => (exists ? !command.isForNew : command.makesId))
    .map(({ name }) =>
      h("a.button", { href: withQuery(path`#/send/${type.name}/${name}`, { id }) }, name)));
  let newest = 0;
  try {
    newest = await versions.newest(0);
  } catch (error) {
    const isMissing = error instanceof Problem && error.status === 404;
    return main(title, isMissing && senders(false), failure(error));
  }
  const [errorBox, pollErrorBox, commandBox, changed] = [h("div"), h("div"), h("div"), h("div")];
  const slider = new Slider(newest, Number(query.get("version")) || newest, () => load());
  const [state, list] = [stateCard(), historyCard(versions, slider)];
  const load = latest(signal, errorBox, async () => {
    const { version } = slider;
    const [event, { state: before }] =
      await Promise.all([versions.at(version), versions.at(version - 1), list.load()]);
    const found = changes(orEmpty(before, event.state), orEmpty(event.state, before));
    fill(commandBox, type.hasHistory
      ? commandCard(event)
      : offer.refusal("see the command history", `history:${type.name}`));
    fill(changed, changesCard(found, before, event.state));
    state.show(event.state, found);
    slider.node.dataset.shown = version;
    // Browsers rate-limit URL changes, and a slider moves faster than that.
    setTimeout(() => {
      if (signal.aborted || version !== slider.version) return;
      replaceHash(documentHref(type.name, id, version < slider.newest ? version : undefined));
    }, 300);
  });
  const [tasks] =
    await Promise.all([type.hasHistory && pending(offer, signal, type.name, id), load()]);
  repeat(2000, signal, pollErrorBox, async () => slider.grow(await versions.newest(slider.newest)));
  return main(title, senders(true), slider.node, errorBox, pollErrorBox, h("div.columns.entity",
    h("div", commandBox, changed), h("div", state.node, tasks), type.hasHistory && list.node));
}

/**
 * Treats a missing state as `{}`, so that a creation or deletion is diffed field by field.
 * @type {(state: any, other: any) => any}
 */
const orEmpty = (state, other) => state ?? (isObject(other) ? {} : undefined);

/** Selects a version. At the newest version, it follows the document as it changes. */
class Slider {
  /**
   * @param {number} newest
   * @param {number} version
   * @param {() => void} moved
   */
  constructor(newest, version, moved) {
    this.newest = newest;
    this.version = version;
    this.moved = moved;
    const oninput = (/** @type {any} */ { target }) => this.go(target.valueAsNumber);
    this.range = input("Version", { type: "range", min: 1, "data-first": true, oninput });
    this.number = input("version", { type: "number", min: 1, onchange: oninput });
    this.total = h("span.dim");
    this.node = h("div.card.slider",
      button("‹", () => this.go(this.version - 1), { "aria-label": "Previous version" }),
      this.range,
      button("›", () => this.go(this.version + 1), { "aria-label": "Next version" }),
      h("span.place", "version", this.number, this.total));
    this.#set(version);
  }

  /** @param {number} version */
  #set(version) {
    this.version = Math.max(1, Math.min(this.newest, Math.round(version) || 1));
    this.range.max = this.number.max = String(this.newest);
    this.range.value = this.number.value = String(this.version);
    this.number.style.width = `${String(this.newest).length + 3}ch`;
    this.total.textContent = `of ${this.newest}`;
  }

  /** @param {number} version */
  go(version) {
    this.#set(version);
    this.moved();
  }

  /** @param {number} newest */
  grow(newest) {
    if (newest === this.newest || document.activeElement === this.number) return;
    const follows = this.version === this.newest;
    this.newest = newest;
    if (follows) this.go(newest);
    else this.#set(this.version);
  }
}

/** @type {(versions: Versions, slider: Slider) => { node: Node, load: () => Promise<void> }} */
function historyCard(versions, slider) {
  const list = h("div.history");
  /** @type {Map<number, HTMLElement>} */
  let rows = new Map();
  /** @type {(event: any) => [number, HTMLElement]} */
  const row = ({ version, command, rejected, committed_at }) => [version, button([
    h("span.dim", version),
    h(rejected ? "s.name" : "span.name", { title: rejected && "rejected" }, command),
    time(committed_at),
  ], () => slider.go(version))];
  async function load() {
    const { version, newest } = slider;
    if (versions.hasHistory && !rows.has(version)) {
      const after = Math.max(0, Math.min(version + (LISTED >> 1), newest) - LISTED);
      rows = new Map((await versions.events({ after, limit: LISTED })).reverse().map(row));
      fill(list, [...rows.values()]);
    }
    for (const [its, row] of rows) row.ariaCurrent = its === version ? "true" : null;
  }
  return { node: card("History", null, list), load };
}

/** @param {any} event */
function commandCard(event) {
  const { command, command_id, rejected, caller, bundle } = event;
  const tasks = Object.entries(event.tasks ?? {});
  const set = tasks.filter(([, options]) => options);
  const cancelled = tasks.filter(([, options]) => !options).map(([name]) => name).join(", ");
  /** @type {(name: string, value: any) => any} */
  const fact = (name, value) => value && [h("dt", name), h("dd", value)];
  return card(
    [h("span.code", command), " ", rejected ? badge("bad", "rejected") : badge("good", "accepted")],
    time(event.committed_at),
    h("dl",
      fact("command id", h("code", command_id)),
      fact("caller", caller?.subject),
      fact("bundle", bundle && [h("code", bundle.id), `, ${bundle.index + 1} of ${bundle.size}`]),
      fact("request", tree(event.request)),
      fact(rejected ? "rejection" : "response", tree(event.response)),
      fact("scheduled", set.length > 0 && tree(Object.fromEntries(set))),
      fact("cancelled", cancelled && h("code", cancelled))));
}

/** @type {(found: Change[], before: any, after: any) => HTMLElement} */
function changesCard(found, before, after) {
  const list = h("div.changes");
  /** @type {(change: Change) => HTMLElement} */
  const row = ({ path, before, after }) => {
    const [was, is] = fromDifference(before, after);
    return h("div", h("span.key", path.map(keyText).join(".") || "document"), h("span",
      was !== undefined && h("del", brief(was, 120)),
      was !== undefined && is !== undefined && " → ",
      is !== undefined && h("ins", brief(is, 120))));
  };
  /** @type {(shown: number) => void} */
  const show = (shown) => fill(list, found.slice(0, shown).map(row), found.length > shown &&
    button(`… ${count(found.length - shown)} more`, () => show(shown + 200)));
  show(SHOWN);
  const kind = before === null ? after !== null && "created" : after === null && "deleted";
  return card("Changes", h("span.dim", kind || count(found.length, "change")),
    found.length ? list : empty("The document did not change."));
}

/**
 * Trims a long common prefix from two strings, which would otherwise hide their difference.
 * @type {(before: any, after: any) => any[]}
 */
function fromDifference(before, after) {
  if (typeof before !== "string" || typeof after !== "string") return [before, after];
  let same = 0;
  while (same < before.length && before[same] === after[same]) same++;
  return [before, after].map((text) => (same > 60 ? "…" + text.slice(same - 20) : text));
}

function stateCard() {
  const [content, weight, opened] = [h("div"), h("span.dim"), new Map()];
  const words = search("Find", { oninput: draw });
  /** @type {{ state: any, changed: Change[] }} */
  let shown = { state: null, changed: [] };
  function draw() {
    const { state, changed } = shown;
    if (state === null) return fill(content, empty("The document does not exist at this version."));
    const marked = words.value
      ? [...find(state, words.value.toLowerCase())]
      : changed.map(({ path, after }) => (after === undefined ? path.slice(0, -1) : path));
    const rest = marked.length > SHOWN ? `; showing the first ${SHOWN}` : "";
    fill(content, words.value && h("p.found", `${count(marked.length, "result")}${rest}`),
      tree(state, marked.slice(0, SHOWN), opened));
  }
  /** @type {(state: any, changed: Change[]) => void} */
  const show = (state, changed) => {
    shown = { state, changed };
    weight.textContent = state === null ? "" : size(new Blob([stringify(state)]).size);
    draw();
  };
  const tools = [words, copier(() => stringify(shown.state, ""))];
  return { node: card(["Document ", weight], tools, content), show };
}
