// Tasks: timers and calls that are pending, of all entities or of one, and their buttons.

import { path, request, withQuery } from "./api.js";
import {
  badge, button, card, count, documentHref, empty, failure, fill, form, h, link, main, notice,
  renew, repeat, search, side, time,
} from "./dom.js";
import { brief } from "./json.js";

const PAGE = 50;
/** Milliseconds between two looks. */
const PAUSE = 2000;
const MOODS = new Map([["stuck", "bad"], ["overdue", "warn"], ["waiting", "quiet"]]);

/** @param {Place} place */
export async function tasks({ offer, parts, query, signal }) {
  if (!offer.has("/v1/tasks")) {
    return main("Tasks", null, offer.refusal("see the timers and calls of all", "admin:tasks"));
  }
  const state = MOODS.has(parts[0]) ? parts[0] : "";
  const [of, cursor] = [query.get("of"), query.get("cursor")];
  const links = ["", ...MOODS.keys()].map((it) =>
    link(withQuery(`#/tasks/${it}`, { of }), it === state, it || "all"));
  const only = search("type or type/id", { id: "of", value: of });
  const go = () => (location.hash = withQuery(`#/tasks/${state}`, { of: only.value.trim() }));
  const wanted = { state, [of?.includes("/") ? "entity" : "type"]: of, cursor };
  const list = await watched(offer, signal, "/v1/tasks", wanted, (rows, next) => [
    h("div.card", rows.length ? rows : empty(next || cursor ? "None on this page." : "None.")),
    h("div.pages",
      cursor && h("a.button", { href: withQuery(`#/tasks/${state}`, { of }) }, "First page"),
      next && h("a.button", { href: withQuery(`#/tasks/${state}`, { of, cursor: next }) },
        "Next page")),
  ]);
  return [side("State", links), main("Tasks", form("tools", go, only), list)];
}

/**
 * A card for as long as an entity has tasks pending.
 * @type {(offer: Offer, signal: AbortSignal, type: string, id: string) => Promise<Node>}
 */
export const pending = (offer, signal, type, id) =>
  watched(offer, signal, path`/v1/entities/${type}/${id}/tasks`, {}, (rows, next) =>
    rows.length > 0 && card("Pending", next && h("span.dim", `the first ${rows.length}`), rows));

/**
 * A page of tasks that is kept up to date, below what came of its buttons.
 * @param {Offer} offer
 * @param {AbortSignal} signal
 * @param {string} source
 * @param {object} wanted
 * @param {(rows: Node[], next: string | null) => any} draw
 */
async function watched(offer, signal, source, wanted, draw) {
  const [trouble, held, found] = [h("div"), h("div"), h("div")];
  const told = h("div", { role: "status" });
  const mayAct = offer.has("/v1/tasks");
  /** @type {Act} */
  const act = (method, target, question, done) => async () => {
    if (!confirm(question)) return;
    fill(told, await request(target, {}, signal, method)
      .then((answer) => notice("quiet", done(answer)), failure));
    await look().catch(() => {});
  };
  const release = act("POST", "/v1/admin/tasks/release",
    "Let all calls go? Those that were made since the backup are made again.",
    () => "Calls go on.");
  async function look() {
    const { tasks, next, calls_held } = await request(source, { ...wanted, limit: PAGE }, signal);
    renew(held, calls_held && notice("warn", "Calls are held, since a backup was restored",
      h("p", "Some may have been made already. Cancel those that must not be made again."),
      mayAct && h("p", button("Release", release))));
    const rows = tasks.map((/** @type {any} */ task) =>
      row(task, source === "/v1/tasks", mayAct ? act : undefined));
    renew(found, draw(rows, next));
  }
  // So that nothing jumps once the screen is seen. `repeat` tells of failures.
  await look().catch(() => {});
  setTimeout(() => repeat(PAUSE, signal, trouble, look), found.hasChildNodes() ? PAUSE : 0);
  return h("div", trouble, held, told, found);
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
        h("span.dim", kind, due_at && [", due ", time(due_at)], ", set by ",
          h("a", { href }, namesEntity && `${entity}, `, `version ${task.version}`))),
      (options || id) && h("p.code.dim", options && brief(options, 160), id && ` ${id}`),
      (attempts > 0 || reason) &&
        h("p.reason", attempts > 0 && `${count(attempts, "failed attempt")}. `, reason)),
    act && h("div.item",
      button("Run now", act("POST", `${target}/run`, `Run ${what} now?`,
        ({ held }) => `${what} ${held ? "runs once calls are released" : "was told to run"}.`)),
      button("Cancel", act("DELETE", target, `Cancel ${what}, for good?`,
        ({ version }) => `${what} is cancelled, by version ${version}.`))));
}
