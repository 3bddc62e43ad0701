// All requests of the console, with the token of whoever looks. Paths are relative to the page, so
// that a proxy may put the server under a prefix.

import { parse } from "./json.js";

const TOKEN = "quokka.token";

export const token = () => sessionStorage.getItem(TOKEN);

/** @type {(token: string) => void} */
export const signIn = (token) => sessionStorage.setItem(TOKEN, token);

/** Forgets what was typed into forms, too. */
export const signOut = () => sessionStorage.clear();

/** An answer that is no success. */
export class Problem extends Error {
  /** @param {Reply} reply */
  constructor({ status, value }) {
    super(value?.detail ?? `Something answered ${status} in place of the server.`);
    this.status = status;
    /** @type {any} */
    this.body = value ?? {};
  }
}

/**
 * Writes a path, with the values as single segments.
 * @type {(texts: TemplateStringsArray, ...values: string[]) => string}
 */
export const path = (texts, ...values) =>
  String.raw(texts, ...values.map((value) => encodeURIComponent(value)));

/** @type {(path: string, query: Query) => string} */
export function withQuery(path, query) {
  const all = query instanceof URLSearchParams ? [...query] : Object.entries(query);
  const text = String(new URLSearchParams(all.filter(([, value]) => (value ?? "") !== "")));
  return text ? `${path}?${text}` : path;
}

/** @type {(path: string) => string} */
export const address = (path) => new URL("." + path, location.href).href;

/** @type {(path: string, options: RequestInit) => Promise<Response>} */
async function open(path, options) {
  const headers = new Headers(options.headers);
  if (token()) headers.set("Authorization", `Bearer ${token()}`);
  const response = await fetch(address(path), { ...options, headers, cache: "no-store" });
  if (response.status === 401) dispatchEvent(new Event("unknown-caller"));
  return response;
}

/** @type {(response: Response) => Promise<Reply>} */
async function read(response) {
  const { status, headers } = response;
  const text = await response.text();
  const isJson = text && headers.get("Content-Type")?.includes("json");
  return { status, headers, text, value: isJson ? parse(text) : undefined };
}

/**
 * Any answer; fails only where none came.
 * @type {(path: string, options: RequestInit) => Promise<Reply>}
 */
export const ask = async (path, options) => read(await open(path, options));

/**
 * The JSON or text of a success.
 * @type {(path: string, query: Query, signal: AbortSignal, method?: string) => Promise<any>}
 */
export async function request(path, query, signal, method = "GET") {
  const reply = await ask(withQuery(path, query), { signal, method });
  if (reply.status !== 200) throw new Problem(reply);
  return reply.value ?? reply.text;
}

/**
 * The data of server-sent events, as many at a time as came. `EventSource` would send no token.
 * Ends when the tab is hidden: a browser has only six connections to a server for all its tabs.
 * @type {(path: string, query: Query, signal: AbortSignal) => AsyncGenerator<string[]>}
 */
export async function* stream(path, query, signal) {
  const headers = { Accept: "text/event-stream" };
  const response = await open(withQuery(path, query), { signal, headers });
  if (!response.ok || !response.body) throw new Problem(await read(response));
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  const end = () => reader.cancel().catch(() => {});
  document.addEventListener("visibilitychange", end);
  try {
    for (let rest = ""; !document.hidden; ) {
      const { done, value } = await reader.read();
      if (done) return;
      const lines = value.split("\n");
      lines[0] = rest + lines[0];
      rest = lines.pop() ?? "";
      const data = lines.filter((line) => line.startsWith("data:")).map((line) => line.slice(5));
      if (data.length) yield data;
    }
  } finally {
    document.removeEventListener("visibilitychange", end);
    end();
  }
}
