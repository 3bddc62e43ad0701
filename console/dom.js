// Shared UI components. Strings always become text nodes, never markup, because documents are
// untrusted.

import { address, path, Problem, withQuery } from "./api.js";
import { brief, isNumber } from "./json.js";

/** @type {(children: any[]) => (Node | string)[]} */
const nodes = (children) =>
  children
    .flat(Infinity)
    .filter((child) => (child ?? false) !== false && child !== "")
    .map((child) => (child instanceof Node ? child : String(child)));

/**
 * Creates an element, as in `h("a.chip", { href }, "text")`. Attributes that are functions become
 * event listeners.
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
 * Like `fill`, but does nothing if the content is unchanged, which preserves focus and selection.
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
      // The Clipboard API requires TLS or localhost, so fall back to `execCommand`.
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
 * Renders a problem's message, with a link to the documentation of its code.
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

/** @type {(error: any, title?: string) => HTMLElement} */
export function failure(error, title) {
  const kind = error.status === 403 ? "Permission denied" : error.body?.title ?? "Failed";
  const element = error instanceof Problem
    ? notice("bad", title ?? kind, explained(error))
    : notice("bad", title ?? "No response from the server", h("p", error.message));
  element.setAttribute("role", "alert");
  return element;
}

/**
 * Cells are `td` elements or their content. The headers of numeric columns are right-aligned.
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
 * Renders a document value as a table cell.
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

/** @type {(value: number) => HTMLElement} */
export const countCell = (value) => h(value ? "td.number" : "td.number.dim", count(value));

/** @type {(seconds: number) => string} */
export const duration = (seconds) =>
  seconds < 1 ? `${+(seconds * 1000).toPrecision(2)} ms` : `${+seconds.toPrecision(2)} s`;

/** @type {(nodes: string[]) => any} */
export const missingNodes = (nodes) =>
  nodes[0] && notice("warn", `Incomplete: no response from ${nodes.join(", ")}`);

/** @type {(bytes: number) => string} */
export function size(bytes) {
  const step = Math.min(4, Math.floor(Math.log10(bytes || 1) / 3));
  return `${+(bytes / 1000 ** step).toPrecision(3)} ${["B", "kB", "MB", "GB", "TB"][step]}`;
}

/**
 * Renders a timestamp in the browser's time zone, omitting the date if it is today.
 * @type {(text: string) => HTMLElement}
 */
export function time(text) {
  // The Swedish locale formats dates as ISO 8601.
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
 * Updates the URL without adding a history entry, unless the user is navigating away.
 * @param {string} hash
 */
export function replaceHash(hash) {
  if (location.hash !== shownHash) return;
  history.replaceState(null, "", hash);
  shownHash = location.hash;
}

/** @type {(href: string, isCurrent: boolean, ...content: any[]) => HTMLElement} */
export const link = (href, isCurrent, ...content) =>
  h("a", { href, "aria-current": isCurrent && "true" }, content);

/** @type {(href: string, label: string) => HTMLElement} */
export const linkButton = (href, label) => h("a.button", { href }, label);

/**
 * Links to the first and the next page. `href` returns the URL of the page at a cursor.
 * @type {(cursor: any, next: any, href: (cursor: string) => string) => HTMLElement}
 */
export const pages = (cursor, next, href) => h("div.pages",
  cursor && linkButton(href(""), "First page"), next && linkButton(href(next), "Next page"));

/** @type {(label: string, links: any[]) => HTMLElement} */
export const side = (label, links) => h("nav.side", { "aria-label": label }, h("h2", label), links);

/** @type {(title: any, tools: any, ...content: any[]) => HTMLElement} */
export const main = (title, tools, ...content) =>
  h("main", { tabindex: -1 }, h("div.top", h("h1", title), tools), content);

/**
 * Runs `work` immediately, then after each pause while the tab is visible. Shows failures in
 * `errorBox`, and stops after one that is not retryable.
 * @type {(pause: number, signal: AbortSignal, errorBox: Element, work: () => any) => Promise<void>}
 */
export async function repeat(pause, signal, errorBox, work) {
  while (!signal.aborted) {
    try {
      if (!document.hidden) await work();
      fill(errorBox);
    } catch (error) {
      if (signal.aborted) return;
      renew(errorBox, failure(error));
      if (error instanceof Problem && error.status < 500 && error.status !== 429) return;
    }
    await new Promise((resolve) => setTimeout(resolve, pause));
  }
}

/**
 * Returns a function that runs `work`, one run at a time, and once more if it was called during a
 * run. A slider or a held key therefore sends few requests, and the last value wins.
 * @type {(signal: AbortSignal, errorBox: Element, work: () => Promise<any>) => () => Promise<void>}
 */
export function latest(signal, errorBox, work) {
  let [isWanted, isBusy] = [false, false];
  return async () => {
    isWanted = true;
    while (isWanted && !isBusy && !signal.aborted) {
      [isWanted, isBusy] = [false, true];
      await work().then(() => fill(errorBox), (error) => renew(errorBox, failure(error)));
      isBusy = false;
    }
  };
}
