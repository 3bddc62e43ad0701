// The Health screen: the status of the node and of the cluster.

import { fetchReply, path, Problem, request } from "./api.js";
import {
  badge, button, card, count, countCell, duration, empty, failure, h, main, notice, renew, repeat,
  size, table, time,
} from "./dom.js";
import { statistics } from "./statistics.js";
import { statusBadges } from "./views.js";

/** Poll interval in milliseconds. */
const PAUSE = 3000;
/** The same for the sizes of tables, which are costly to measure. */
const SIZES_PAUSE = 300_000;

/** @param {Place} place */
export async function health({ offer, signal }) {
  const [errorBox, ready] = [h("div"), h("div")];
  /** @type {[string, string, string, (response: any) => any, { sizes: string }?][]} */
  const parts = [
    ["/v1/cluster", "see the nodes", "admin:cluster", nodes],
    ["/v1/admin/releases", "see releases", "admin:releases", releases],
    ["/v1/admin/statistics", "see the metrics", "metrics", statistics],
    ["/v1/views", "see view status", "admin:views", views],
    ["/v1/admin/deliveries", "see deliveries", "admin:tasks", deliveries(signal)],
    ["/v1/admin/reshape", "see migration progress", "admin:handlers", migrations],
    ["/v1/admin/archive", "see the archive", "admin:archive", archive],
    ["/v1/admin/archive", "see table sizes", "admin:archive", sizes, { sizes: "true" }],
  ];
  const places = parts.map(() => h("div"));
  // Each part loads separately: if the database is down, the parts that still work matter most.
  parts.forEach(([path, what, rule, draw, query], at) => {
    if (!offer.has(path)) return renew(places[at], offer.refusal(what, rule));
    repeat(query ? SIZES_PAUSE : PAUSE, signal, h("div"), async () => {
      renew(places[at], await request(path, query ?? {}, signal).then(draw, failure));
    });
  });
  repeat(PAUSE, signal, errorBox, async () => {
    const reply = await fetchReply("/health/ready", { signal }).catch((error) => {
      renew(ready);
      throw error;
    });
    if (typeof reply.value?.status !== "string") throw new Problem(reply);
    renew(ready, readiness(reply.value, reply.headers.get("Quokka-Handled-By")));
  });
  return main("Health", null, errorBox, ready, places);
}

/** @type {(response: { status: string, reasons?: any[], warnings?: any[] }, node: any) => Node} */
function readiness({ status, reasons = [], warnings = [] }, node) {
  const mood = reasons.length ? "bad" : warnings.length ? "warn" : "good";
  const why = [...reasons, ...warnings].map(({ detail }) => h("p", detail));
  return notice(mood, `Node ${node} is ${status}`, why);
}

/** @param {{ node: string, leader: string | null, nodes: any[], shards: any[], code: any }} it */
function nodes({ node, leader, nodes, shards, code }) {
  const rows = nodes.map(({ id, url, shards, last_heartbeat_ms, is_cut_off, program }) => [
    [id, " ", id === node && badge("quiet", "this node"), id === leader && badge("good", "leader"),
      is_cut_off && badge("bad", "cut off")],
    h("td.code", url),
    countCell(shards),
    last_heartbeat_ms === null ? "–" : `${duration(last_heartbeat_ms / 1000)} ago`,
    program && `${program.version} (${program.commit.slice(0, 8)})`,
    code[id] && `${code[id].release ?? "files"} (${code[id].digest})`,
  ]);
  const unowned = shards.filter((owner) => owner === null).length;
  return card("Nodes", unowned > 0 && badge("bad", `${count(unowned, "shard")} without an owner`),
    table(["node", "address", "shards", "last heartbeat", "version", "code"], rows));
}

/** @param {{ active: number | null, releases: any[], building_unique: any[] }} response */
const releases = ({ active, releases, building_unique }) => [
  building_unique[0] && card("Unique indexes that are being built", null,
    table(["type", "documents indexed"],
      building_unique.map((it) => [it.entity_type, countCell(it.documents)]))),
  releases[0] && card("Releases", null,
    table(["release", "time", "caller", "note", "changes"], releases.map((it) => [
      [it.number, " ", it.number === active && badge("good", "active")],
      time(it.created_at), it.caller, it.note, h("td.long", it.changes.join(", ")),
    ]))),
];

/** @param {{ views: any[] }} response */
const views = ({ views }) => views[0] && card("Views", null,
  table(["view", "sink", "state"], views.map((it) => [
    h("a", { href: path`#/views/${it.view}` }, it.view),
    it.sink,
    h("td.long", statusBadges(it), it.reason && ` ${it.reason}`),
  ])));

/** @param {AbortSignal} signal */
function deliveries(signal) {
  /** @type {(name: string) => () => void} */
  const reset = (name) => () => {
    const since = prompt(`Reset ${name} to beginning, now, stored or a feed token:`);
    const target = path`/v1/admin/deliveries/${name}/reset`;
    if (since) request(target, { since }, signal, "POST").catch(({ message }) => alert(message));
  };
  return (/** @type {{ deliveries: any[] }} */ { deliveries }) => deliveries[0] &&
    card("Deliveries", null, table(["delivery", "to", "events left", "state", ""],
      deliveries.map((it) => [
        it.delivery, it.to, it.lag_events === null ? "–" : countCell(it.lag_events),
        h("td.long", badge(it.reason ? "bad" : "good", it.status), it.reason && ` ${it.reason}`),
        button("Reset", reset(it.delivery)),
      ])));
}

/** @param {{ entity_types: any[] }} response */
const migrations = ({ entity_types }) => entity_types[0] && card("Migrations", null,
  table(["type", "schema version", "migrated", "failed", "state"], entity_types.map((it) => [
    it.name, countCell(it.shape), countCell(it.documents), countCell(it.misfits),
    it.done ? badge("good", "done") : badge("warn", "incomplete"),
  ])));

/** @param {{ entity_types: any[], job: any }} response */
function archive({ entity_types, job }) {
  const rows = entity_types.map((it) =>
    [it.entity_type, countCell(it.events), countCell(it.files), h("td.number", size(it.bytes))]);
  const faults = [job.error, job.damaged?.length && `${count(job.damaged.length, "file")} damaged`];
  return card("Archive", job.running && badge("warn", `${job.task}: ${count(job.events, "event")}`),
    faults.filter(Boolean).map((fault) => notice("bad", fault)),
    rows.length ? table(["type", "events", "files", "size"], rows) : empty("No archived events."));
}

/** @param {{ tables: Record<string, any> }} response */
const sizes = ({ tables }) => card("Event tables", null,
  table(["type", "rows", "size", "dropped events"], Object.entries(tables).map(([name, it]) => [
    name, h("td.number", it.rows_estimated && "about ", count(it.rows)),
    h("td.number", size(it.bytes)), countCell(it.dropped_events),
  ])));
