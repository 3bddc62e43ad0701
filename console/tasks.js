// The Tasks screen: pending timers and calls, of all entities or of one, and actions on them.

import { path, request, withQuery } from "./api.js";
import { clock } from "./clock.js";
import {
  badge, button, card, count, documentHref, empty, failure, fill, form, h, link, main, notice,
  pages, renew, repeat, search, side, time,
} from "./dom.js";
import { brief } from "./json.js";

const PAGE = 50;
/** Poll interval in milliseconds. */
const PAUSE = 2000;
const MOODS =
  new Map([["failing", "bad"], ["stuck", "bad"], ["overdue", "warn"], ["waiting", "quiet"]]);

/** @param {Place} place */
export async function tasks({ offer, parts, query, signal }) {
  if (!offer.has("/v1/tasks")) {
    return main("Tasks", null, offer.refusal("list all timers and calls", "admin:tasks"));
  }
  const state = MOODS.has(parts[0]) ? parts[0] : "";
  const [of, cursor] = [query.get("of"), query.get("cursor")];
  const links = ["", ...MOODS.keys()].map((it) =>
    link(withQuery(`#/tasks/${it}`, { of }), it === state, it || "all"));
  const only = search("type or type/id", { id: "of", value: of });
  const go = () => (location.hash = withQuery(`#/tasks/${state}`, { of: only.value.trim() }));
  const wanted = { state, [of?.includes("/") ? "entity" : "type"]: of, cursor };
  const list = await watched(offer, signal, "/v1/tasks", wanted, (rows, next) => [
    h("div.card", rows.length ? rows : empty(`No tasks${next || cursor ? " on this page" : ""}.`)),
    pages(cursor, next, (cursor) => withQuery(`#/tasks/${state}`, { of, cursor })),
  ]);
  const movable = await clock(offer, signal);
  return [side("State", links), main("Tasks", form("tools", go, only), movable, list)];
}

/**
 * A card that is shown while an entity has pending tasks.
 * @type {(offer: Offer, signal: AbortSignal, type: string, id: string) => Promise<Node>}
 */
export const pending = (offer, signal, type, id) =>
  watched(offer, signal, path`/v1/entities/${type}/${id}/tasks`, {}, (rows, next) =>
    rows.length > 0 && card("Pending tasks", next && h("span.dim", `first ${rows.length}`), rows));

/**
 * A page of tasks that refreshes itself, with the result of the last action above it.
 * @param {Offer} offer
 * @param {AbortSignal} signal
 * @param {string} source
 * @param {object} wanted
 * @param {(rows: Node[], next: string | null) => any} draw
 */
async function watched(offer, signal, source, wanted, draw) {
  const [errorBox, held, found] = [h("div"), h("div"), h("div")];
  const resultBox = h("div", { role: "status" });
  const mayAct = offer.has("/v1/tasks");
  /** @type {Act} */
  const act = (method, target, question, done) => async () => {
    if (!confirm(question)) return;
    fill(resultBox, await request(target, {}, signal, method)
      .then((response) => notice("quiet", done(response)), failure));
    await refresh().catch(() => {});
  };
  const release = act("POST", "/v1/admin/tasks/release",
    "Release all calls? Calls that were sent after the backup was taken will be sent again.",
    () => "Calls released.");
  async function refresh() {
    const { tasks, next, calls_held } = await request(source, { ...wanted, limit: PAGE }, signal);
    renew(held, calls_held && notice("warn", "Calls are held because a backup was restored",
      h("p", "Some may already have been sent. Cancel any that must not be sent again."),
      mayAct && h("p", button("Release", release))));
    const rows = tasks.map((/** @type {any} */ task) =>
      row(task, source === "/v1/tasks", mayAct ? act : undefined));
    renew(found, draw(rows, next));
  }
  // Load first, so that the layout does not shift once visible. `repeat` reports failures.
  await refresh().catch(() => {});
  setTimeout(() => repeat(PAUSE, signal, errorBox, refresh), found.hasChildNodes() ? PAUSE : 0);
  return h("div", errorBox, held, resultBox, found);
}

/** @type {(task: any, namesEntity: boolean, act?: Act) => HTMLElement} */
function row(task, namesEntity, act) {
  const { entity_type, entity_id, name, kind, options, state, due_at, attempts, reason } = task;
  const [entity, id] = [`${entity_type}/${entity_id}`, task.webhook_id];
  const target = path`/v1/entities/${entity_type}/${entity_id}/tasks/${name}`;
  const href = documentHref(entity_type, entity_id, task.version);
  const what = `${name} of ${entity}`;
  return h("div.task",
    h("div",
      h("div.tools",
        h("b.code", name), badge(MOODS.get(state) ?? "quiet", state),
        reason && state !== "stuck" && badge("bad", "failing"),
        h("span.dim", kind, due_at && [", due ", time(due_at)], ", scheduled by ",
          h("a", { href }, namesEntity && `${entity}, `, `version ${task.version}`))),
      (options || id) && h("p.code.dim", options && brief(options, 160), id && ` ${id}`),
      (attempts > 0 || reason) &&
        h("p.reason", attempts > 0 && `${count(attempts, "failed attempt")}. `, reason)),
    act && h("div.item",
      button("Run now", act("POST", `${target}/run`, `Run ${what} now?`,
        ({ held }) => `${what} ${held ? "will run when calls are released" : "is now due"}.`)),
      button("Cancel", act("DELETE", target, `Permanently cancel ${what}?`,
        ({ version }) => `${what} was cancelled at version ${version}.`))));
}
