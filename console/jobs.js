// The Jobs screen: the progress of the newest jobs.

import { path, request } from "./api.js";
import {
  badge, button, count, documentHref, empty, failure, fill, h, main, renew, repeat, time,
} from "./dom.js";

/** Poll interval in milliseconds. */
const PAUSE = 2000;
const MOODS = new Map([["running", "warn"], ["finished", "good"]]);

/** @param {Place} place */
export async function jobs({ offer, signal }) {
  if (!offer.has("/v1/admin/jobs")) {
    return main("Jobs", null, offer.refusal("see jobs", "admin:jobs"));
  }
  const [errorBox, resultBox, found] = [h("div"), h("div"), h("div")];
  /** @param {string} name */
  async function cancel(name) {
    if (!confirm(`Cancel ${name}? The commands that it has run are not undone.`)) return;
    const cancelled = request(path`/v1/admin/jobs/${name}`, {}, signal, "DELETE");
    fill(resultBox, await cancelled.then(() => null, failure));
  }
  repeat(PAUSE, signal, errorBox, async () => {
    const { jobs } = await request("/v1/admin/jobs", {}, signal);
    const rows = jobs.map((/** @type {any} */ job) => row(job, () => cancel(job.name)));
    renew(found, h("div.card", rows[0] ? rows : empty("No jobs. `quokka each` starts one.")));
  });
  return main("Jobs", null, errorBox, resultBox, found);
}

/** @type {(job: any, cancel: () => any) => HTMLElement} */
function row(job, cancel) {
  const { name, type, run, state, reason, started_at, ended_at } = job;
  const counts = ["examined", "accepted", "rejected", "failed"];
  /** @type {(what: string, ids: string[]) => any} */
  const first = (what, ids) => ids[0] &&
    h("p", `First ${what}:`, ids.map((id) => [" ", h("a", { href: documentHref(type, id) }, id)]));
  return h("div.task",
    h("div",
      h("div.tools", h("b.code", name), badge(MOODS.get(state) ?? "quiet", state),
        h("span.dim", `${type}.${run}, started `, time(started_at),
          ended_at && [", ended ", time(ended_at)])),
      h("p", counts.map((it) => `${count(job[it])} ${it}`).join(", ")),
      first("rejected", job.rejected_ids), first("failed", job.failed_ids),
      reason && h("p.reason", reason)),
    state === "running" && h("div.item", button("Cancel", cancel)));
}
