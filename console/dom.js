// What all screens are made of. Texts become text nodes, never markup: documents are written by
// others.

import { address, path, Problem, withQuery } from "./api.js";
import { brief, isNumber } from "./json.js";

/** @type {(children: any[]) => (Node | string)[]} */
const nodes = (children) =>
  children
    .flat(Infinity)
    .filter((child) => (child ?? false) !== false && child !== "")
    .map((child) => (child instanceof Node ? child : String(child)));

/**
 * An element, such as `h("a.chip", { href }, "text")`. Functions among the attributes listen.
 * @type {(name: string, ...children: any[]) => any}
 */
export function h(name, ...children) {
  const [tag, ...classes] = name.split(".");
  const element = document.createElement(tag);
  if (classes.length) element.className = classes.join(" ");
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [key, value] of Object.entries(attributes)) {
    if (typeof value === "function") element.addEventListener(key.slice(2), value);
    else if ((value ?? false) !== false) element.setAttribute(key, value === true ? "" : value);
  }
  element.append(...nodes(children));
  return element;
}

/** @type {(element: Element, ...children: any[]) => void} */
export const fill = (element, ...children) => element.replaceChildren(...nodes(children));

/**
 * As `fill`, but where nothing would change, focus and selection stay.
 * @type {(element: Element, ...children: any[]) => void}
 */
export function renew(element, ...children) {
  const [old, now] = [element.childNodes, h("div", children).childNodes];
  const isSame = old.length === now.length && [...old].every((it, at) => it.isEqualNode(now[at]));
  if (!isSame) element.replaceChildren(...now);
}

/** @type {(label: any, onclick: (event: any) => any, attributes?: object) => HTMLButtonElement} */
export const button = (label, onclick, attributes) =>
  h("button", { type: "button", onclick, ...attributes }, label);

/** @type {(label: string, attributes: object) => HTMLInputElement} */
export const input = (label, attributes) =>
  h("input", { "aria-label": label, autocomplete: "off", autocapitalize: "off", ...attributes });

/** @type {(label: string, attributes?: object) => HTMLInputElement} */
export const search = (label, attributes) =>
  input(label, { type: "search", placeholder: label, ...attributes });

/** @type {(label: string, options: string[][], chosen?: any, attributes?: object) => any} */
export const select = (label, options, chosen, attributes) =>
  h("select", { "aria-label": label, ...attributes }, options.map(([value, label = value]) =>
    h("option", { value, selected: value === chosen }, label)));

/** @type {(control: Element) => HTMLElement} */
export const labelled = (control) => h("label", h("span", control.ariaLabel), control);

/** @type {(kind: string, submit: () => any, ...children: any[]) => HTMLElement} */
export function form(kind, submit, ...children) {
  const onsubmit = (/** @type {Event} */ event) => (event.preventDefault(), submit());
  return h(`form.${kind}`, { onsubmit }, children);
}

/** @type {(text: () => string, label?: string) => HTMLElement} */
export const copier = (text, label = "Copy") =>
  button(label, async ({ target }) => {
    if (navigator.clipboard) {
      await navigator.clipboard.writeText(text());
    } else {
      // Pages without TLS have only the old way, unless they are of this machine.
      const area = document.body.appendChild(h("textarea.unseen", text()));
      area.select();
      document.execCommand("copy");
      area.remove();
      target.focus();
    }
    target.textContent = "Copied";
    setTimeout(() => (target.textContent = label), 1500);
  });

/** @type {(title: any, tools: any, ...content: any[]) => HTMLElement} */
export const card = (title, tools, ...content) =>
  h("section.card", h("div.bar", h("h2", title), tools), content);

/** @type {(mood: string, title: string, ...more: any[]) => HTMLElement} */
export const notice = (mood, title, ...more) =>
  h(`div.notice.${mood}`, h("strong", title), more);

/** @type {(mood: string, text: string) => HTMLElement} */
export const badge = (mood, text) => h(`span.badge.${mood}`, text);

/** @type {(text: string) => HTMLElement} */
export const empty = (text) => h("p.empty", text);

/**
 * The words of a problem, with a link to what it means.
 * @type {(problem: Problem) => any[]}
 */
export function explained({ message, status, body: { code, errors } }) {
  const href = address(path`/problems/${code}`);
  return [
    h("p", message, " ", code && h("a", { href, target: "_blank" }, `${status} ${code}`)),
    errors?.length > 1 &&
      h("ul", errors.map((/** @type {any} */ { pointer, message }) =>
        h("li", pointer && h("code", pointer, " "), message))),
  ];
}

/** @type {(error: any) => HTMLElement} */
export function failure(error) {
  const said = error instanceof Problem
    ? notice("bad", error.status === 403 ? "You may not do this" : error.body.title ?? "Failed",
        explained(error))
    : notice("bad", "No answer from the server", h("p", error.message));
  said.setAttribute("role", "alert");
  return said;
}

/**
 * Cells are `td` elements, or their content. A column of numbers has its head on the right, too.
 * @type {(heads: any[], rows: any[][]) => HTMLElement}
 */
export function table(heads, rows) {
  const cells = rows.map((row) => row.map((it) => (it?.tagName === "TD" ? it : h("td", it))));
  const headCells = heads.map((head, at) => {
    const isNumeric = cells.some((row) => row[at]?.classList.contains("number"));
    return h(isNumeric ? "th.number" : "th", { scope: "col" }, head);
  });
  const body = h("tbody", cells.map((row) => h("tr", row)));
  return h("div.table", h("table", h("thead", h("tr", headCells)), body));
}

/**
 * A value of a document, in a table.
 * @type {(value: any) => HTMLElement}
 */
export function cell(value) {
  if (isNumber(value)) return h("td.number", String(value));
  if (value === undefined || value === null) return h("td.dim", value === null && "null");
  if (typeof value !== "string") return h("td.code", brief(value, 32));
  return h("td", value.length > 48 ? value.slice(0, 48) + "…" : value);
}

/** @type {(number: any, word?: string) => string} */
export const count = (number, word) =>
  Number(number).toLocaleString("en") + (word ? ` ${word}${number === 1 ? "" : "s"}` : "");

/** @type {(bytes: number) => string} */
export function size(bytes) {
  const step = Math.min(4, Math.floor(Math.log10(bytes || 1) / 3));
  return `${+(bytes / 1000 ** step).toPrecision(3)} ${["B", "kB", "MB", "GB", "TB"][step]}`;
}

/**
 * In the zone of whoever looks, without the day where that is today.
 * @type {(text: string) => HTMLElement}
 */
export function time(text) {
  // Swedish writes dates as ISO 8601 does.
  const [day, hour] = new Date(text).toLocaleString("sv").split(" ");
  const isToday = day === new Date().toLocaleDateString("sv");
  return h("time", { datetime: text, title: text }, isToday ? hour : `${day} ${hour}`);
}

/** @type {(type: string, id: string, version?: number) => string} */
export const documentHref = (type, id, version) =>
  withQuery(path`#/documents/${type}/${id}`, { version });

let shownHash = location.hash;
addEventListener("hashchange", () => (shownHash = location.hash));

/**
 * Changes the address without making a step of it, unless the screen is just being left.
 * @param {string} hash
 */
export function remember(hash) {
  if (location.hash !== shownHash) return;
  history.replaceState(null, "", hash);
  shownHash = location.hash;
}

/** @type {(href: string, isCurrent: boolean, ...content: any[]) => HTMLElement} */
export const link = (href, isCurrent, ...content) =>
  h("a", { href, "aria-current": isCurrent && "true" }, content);

/** @type {(label: string, links: any[]) => HTMLElement} */
export const side = (label, links) => h("nav.side", { "aria-label": label }, h("h2", label), links);

/** @type {(title: any, tools: any, ...content: any[]) => HTMLElement} */
export const main = (title, tools, ...content) =>
  h("main", { tabindex: -1 }, h("div.top", h("h1", title), tools), content);

/**
 * Does something at once, and again after each pause while the tab is seen. Failures are shown in
 * `trouble`; after one that trying again does not mend, it ends.
 * @type {(pause: number, signal: AbortSignal, trouble: Element, work: () => any) => Promise<void>}
 */
export async function repeat(pause, signal, trouble, work) {
  while (!signal.aborted) {
    try {
      if (!document.hidden) await work();
      fill(trouble);
    } catch (error) {
      if (signal.aborted) return;
      renew(trouble, failure(error));
      if (error instanceof Problem && error.status < 500 && error.status !== 429) return;
    }
    await new Promise((resolve) => setTimeout(resolve, pause));
  }
}

/**
 * Gives a function that has `work` done: one at a time, and once more where it was called
 * meanwhile. So a slider or a key that is held down sends few requests, and the last one counts.
 * @type {(signal: AbortSignal, trouble: Element, work: () => Promise<any>) => () => Promise<void>}
 */
export function latest(signal, trouble, work) {
  let [isWanted, isBusy] = [false, false];
  return async () => {
    isWanted = true;
    while (isWanted && !isBusy && !signal.aborted) {
      [isWanted, isBusy] = [false, true];
      await work().then(() => fill(trouble), (error) => renew(trouble, failure(error)));
      isBusy = false;
    }
  };
}
