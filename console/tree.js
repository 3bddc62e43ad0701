// Renders a JSON value as a tree. Only expanded nodes are built, so large documents render fast.

import { button, count, fill, h } from "./dom.js";
import { brief, isNested, keyText } from "./json.js";

/** Roughly how many lines are expanded by default, in addition to highlighted ones. */
const LINES = 60;
/** How many entries of an object or array are shown by default, and how many each click adds. */
const [FIRST, MORE] = [30, 200];
const TEXT_MAX = 160;

/**
 * @param {any} value
 * @param {string[][]} marked Paths to reveal and highlight.
 * @param {Map<string, boolean>} opened Nodes that the user expanded or collapsed. Updated in place.
 */
export function tree(value, marked = [], opened = new Map()) {
  /** @type {Marks} */
  const marks = new Map();
  for (const path of marked) {
    let at = marks;
    for (const key of path) {
      const next = at.get(key) ?? new Map();
      at.set(key, next);
      at = next;
    }
  }
  const hasMembers = isNested(value) && Object.keys(value).length > 0;
  return h("div.tree", hasMembers ? members(value, marks, "", { lines: 0, opened }) : leaf(value));
}

/** @type {(value: any) => HTMLElement} */
function leaf(value) {
  if (typeof value !== "string") return h("span.figure", brief(value));
  const text = h("span.text", brief(value, TEXT_MAX));
  const whole = () => fill(text, JSON.stringify(value));
  const label = `show all ${count(value.length)} characters`;
  if (value.length > TEXT_MAX) text.append(button(label, whole));
  return text;
}

/** @type {(value: any, marks: Marks | undefined, path: string, drawing: Drawing) => Node[]} */
function members(value, marks, path, drawing) {
  const keys = Object.keys(value);
  /** @type {(key: string) => HTMLElement} */
  const line = (key) => branch(key, value[key], marks?.get(key), `${path}/${key}`, drawing);
  /** @type {(from: number, to: number) => HTMLElement[]} */
  const gap = (from, to) => {
    const show = () => {
      const end = Math.min(to, from + MORE);
      const lines = keys.slice(from, end).map(line);
      more.replaceWith(...lines, ...gap(end, to));
      lines[0].tabIndex = -1;
      lines[0].focus();
    };
    const more = h("div.line", button(`… ${count(to - from)} more`, show));
    return from < to ? [more] : [];
  };
  // In a long list, keep highlighted entries in view.
  const first = marks?.size && keys.length > FIRST ? 2 : FIRST;
  drawing.lines += Math.min(keys.length, first);
  const lines = [];
  let next = 0;
  for (const [at, key] of keys.entries()) {
    if (at >= first && !marks?.has(key)) continue;
    lines.push(...gap(next, at), line(key));
    next = at + 1;
  }
  return [...lines, ...gap(next, keys.length)];
}

/** @type {(key: string, ...within: Parameters<typeof members>) => HTMLElement} */
function branch(key, value, marks, path, drawing) {
  const name = h("span.key", keyText(key), ": ");
  const isList = Array.isArray(value);
  const isShort = isList && value.length <= 10 && !value.some(isNested) &&
    value.every((item) => String(item).length < 20) && brief(value).length < 50;
  const length = isNested(value) ? Object.keys(value).length : 0;
  if (!length || isShort) return h(marks ? "div.line.lit" : "div.line", name, leaf(value));
  const amount = (isList || length > 9) && h("span.dim", count(length, isList ? "item" : "field"));
  const summary = h(marks?.size === 0 ? "summary.lit" : "summary",
    name, amount, h("span.preview", " ", brief(value, 60)));
  const details = h("details", summary);
  const build = () => {
    if (details.children.length > 1) return;
    details.append(h("div.members", members(value, marks, path, drawing)));
  };
  summary.onclick = () => (build(), void drawing.opened.set(path, !details.open));
  const fits = drawing.lines < LINES && !/^\d+$/.test(key);
  details.open = Boolean(marks?.size) || (drawing.opened.get(path) ?? fits);
  if (details.open) build();
  return details;
}
