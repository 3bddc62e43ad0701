// The part of the Health screen that shows the metrics of all nodes.

import {
  badge, card, count, countCell, duration, empty, h, missingNodes, size, table,
} from "./dom.js";

const OUTCOMES = ["accepted", "rejected", "replayed", "refused"];
/** The width of a chart in milliseconds. */
const HOUR = 3_600_000;

/** @param {any} response */
export function statistics({ nodes, missing_nodes, commands, intervals, interval_seconds }) {
  /** @type {(value: number) => string} */
  const rate = (value) => count(+(value / interval_seconds).toPrecision(3));
  /** @type {(title: string, show: (value: number) => string, ...fields: string[]) => Node} */
  const of = (title, show, ...fields) => chart(title, intervals, fields, show);
  return [
    missingNodes(missing_nodes),
    h("div.charts",
      of("Commands per second", rate, "commands"),
      of("Failures per second", rate, "failed"),
      of("Latency: p99 and median", duration, "p99_seconds", "p50_seconds")),
    commandTable(commands),
    loadTable(nodes),
  ];
}

/** @type {(tag: string, attributes: Record<string, string>, ...children: any[]) => Element} */
function svg(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

/**
 * Draws a bar for each interval and field. The first field must be the largest.
 * @type {(title: string, all: any[], fields: string[], show: (value: number) => string) => Node}
 */
function chart(title, all, fields, show) {
  const [last, peak] = [all.at(-1), Math.max(0, ...all.map((it) => Number(it[fields[0]])))];
  const bars = fields.map((field) => svg("path", {
    class: field,
    d: all.filter((it) => Number(it[field]) > 0).map((it) =>
      `M${359.5 - ((last.end - it.end) / HOUR) * 360} 100v${(-100 * Number(it[field])) / peak}`)
      .join(""),
  }));
  const now = last?.[fields[0]] ?? null;
  const summary = `now ${now === null ? "–" : show(Number(now))}, peak ${show(peak)}`;
  const frame = { viewBox: "0 0 360 100", preserveAspectRatio: "none", role: "img" };
  return card(title, h("span.dim", summary),
    svg("svg", { ...frame, "aria-label": `${title}: ${summary}` }, ...bars),
    h("div.axis.dim", h("span", "1 hour ago"), h("span", "now")));
}

/**
 * Lists the handlers that take the most CPU time for a run first.
 * @param {any[]} commands
 */
function commandTable(commands) {
  /** @type {(command: any) => number} */
  const perRun = ({ cpu_seconds, runs }) => Number(cpu_seconds) / (runs || 1);
  /** @type {(seconds: any) => Node} */
  const timeCell = (seconds) => h("td.number", seconds === null ? "–" : duration(Number(seconds)));
  const rows = commands.toSorted((one, other) => perRun(other) - perRun(one)).map((it) => [
    h("td.code", it.command),
    ...OUTCOMES.map((outcome) => countCell(it[outcome])),
    it.failed
      ? h("td.number", h("a", { href: "#/failures" }, badge("bad", count(it.failed))))
      : countCell(0),
    countCell(it.runs),
    ...[perRun(it), it.cpu_seconds, it.mean_seconds].map(timeCell),
    it.mean_seconds && !it.p99_seconds ? h("td.number", "over 10 s") : timeCell(it.p99_seconds),
  ]);
  const times = ["runs", "CPU per run", "CPU total", "mean latency", "p99 (at most)"];
  const note = "on all nodes, since each started; a transaction that rolls back counts at its root";
  return card("Commands", h("span.dim", note), rows.length
    ? table(["command", ...OUTCOMES, "failed", ...times], rows)
    : empty("No commands yet."));
}

/** @param {Record<string, Record<string, any>>} nodes */
function loadTable(nodes) {
  const limited = ["storage_connections", "http_connections", "feed_followers"];
  const rows = Object.entries(nodes).map(([node, gauges]) => {
    /** @type {(name: string) => string} */
    const of = (name) => count(gauges[`quokka_${name}`] ?? 0);
    return [
      node,
      h("td.number", of("queue_depth")),
      h("td.number", of("commands_shed_total")),
      backgroundPace(gauges),
      ...limited.map((name) => h("td.number", of(name), h("small", ` of ${of(`${name}_max`)}`))),
      h("td.number", size(Number(gauges.process_resident_memory_bytes ?? 0))),
    ];
  });
  const heads = [
    "queued commands", "shed commands", "background work", "database connections",
    "client connections", "feed followers",
  ];
  return card("Load", null, table(["node", ...heads, "memory"], rows));
}

/** @param {Record<string, any>} gauges */
function backgroundPace(gauges) {
  const reason = ["latency", "throughput"]
    .find((it) => Number(gauges[`quokka_background_limited{reason="${it}"}`]) > 0);
  const percent = Math.round(Number(gauges.quokka_background_share) * 100);
  const step = Math.round(Number(gauges.quokka_background_step_seconds) * 1000);
  if (reason) return `${percent}% of the time, for the clients' ${reason}`;
  return step < 1000 ? `steps of ${step} ms, for the clients' latency` : "full speed";
}
