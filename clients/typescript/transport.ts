// Tries: to which address, for how long, and with which pauses between them.

import { membersOf, type Table } from "./json.js";

/** What the client needs of `fetch`. */
export type Fetcher = (
  url: string,
  init: {
    method: string;
    headers: { [name: string]: string };
    body: string | null;
    redirect: "manual";
    signal: AbortSignal;
  },
) => Promise<{
  status: number;
  headers: { get(name: string): string | null };
  body: { getReader(): { read(): Promise<{ done: boolean; value?: unknown }> } } | null;
}>;

/** The settings of a client. Times are milliseconds. */
export interface ConnectOptions {
  /** How long a call goes on trying; 30,000 by default. */
  readonly deadline?: number | undefined;
  /** How long one try waits for a word of the server; 15,000 by default. */
  readonly tryTimeout?: number | undefined;
  /** A function is asked before each try. */
  readonly token?: string | (() => string | Promise<string>) | undefined;
  /**
   * Instead of the global one, as for a CA of your own. It has to obey `signal` and `redirect`,
   * and must not try again by itself: that would hide a try that may have happened.
   */
  readonly fetch?: Fetcher | undefined;
}

/** What every call takes. */
export interface CallOptions {
  /** Instead of that of the client. */
  readonly deadline?: number | undefined;
  /** Ends the call as its deadline does: a command that is under way is `Unknown`. */
  readonly signal?: AbortSignal | undefined;
}

/** A request; one with a body is a POST. */
export interface Outgoing {
  readonly path: string;
  readonly headers?: Table<string>;
  readonly body?: string;
  /** How long the server may rightly say nothing. */
  readonly silence?: number;
}

/** What came of a try. */
export interface Incoming {
  /** False only where it is certain that no server got the request. */
  wasSent: boolean;
  status: number;
  headers?: { get(name: string): string | null };
  /** As much of the body as came. */
  text: string;
  /** Why there is no whole answer. */
  failure?: { readonly cause: unknown; readonly isFinal: boolean };
}

const PAUSE_FIRST = 50;
const PAUSE_MAX = 2_000;
/** A retry that the deadline cut off at once would leave a doubt where there was none. */
const RETRY_TIME_MIN = 250;
/** Timers take longer times for none. */
const TIMER_MAX = 2 ** 31 - 1;

/** Codes and messages of failures that come before the first byte of a request. */
const BEFORE_SENDING = new RegExp(
  "^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|bad port|INVALID_(CA|PURPOSE))$" +
    "|^(UNABLE_TO_|CERT_|ERR_TLS_CERT_|(DEPTH_ZERO_)?SELF_SIGNED_CERT)" +
    "|^ERR_SSL_.*(WRONG_VERSION_NUMBER|PROTOCOL_VERSION|HANDSHAKE_FAILURE|CERTIFICATE|UNKNOWN_CA)" +
    "|before secure TLS connection was established$",
);

function isBeforeSending(error: unknown): boolean {
  const { code, message, syscall, errors, cause } = membersOf(error);
  if (Array.isArray(errors)) return errors.length > 0 && errors.every(isBeforeSending);
  if (syscall === "connect" || syscall === "getaddrinfo") return true;
  if (BEFORE_SENDING.test(String(code)) || BEFORE_SENDING.test(String(message))) return true;
  return cause !== undefined && isBeforeSending(cause);
}

/** The text, if a header holds it as it is: `fetch` would trim spaces, or fail on each try. */
export function forHeader(what: string, text: string): string {
  if (typeof text === "string" && /^[!-~]+$/.test(text)) return text;
  throw new TypeError(`${what} must be printable ASCII characters without spaces`);
}

function checkedTime(name: string, time: number): number {
  if (time > 0 && time <= TIMER_MAX) return time;
  throw new RangeError(`${name} must be more than 0 and at most ${TIMER_MAX} milliseconds`);
}

function checkedAddress(address: string): string {
  const url = /^https?:\/\/[^@?#]+$/i.test(address) ? new URL(address) : undefined;
  if (url === undefined) throw new TypeError("an address is written like http://10.0.0.1:9865");
  return url.href.replace(/\/+$/, "");
}

/** The servers of one client. */
export class Servers {
  readonly addresses: readonly string[];
  readonly deadline: number;
  readonly tryTimeout: number;
  readonly options: ConnectOptions;
  /** Where calls begin: it stays at an address until that fails. */
  first = 0;

  constructor(addresses: string | readonly string[], options: ConnectOptions) {
    this.addresses = [addresses].flat().map(checkedAddress);
    if (this.addresses.length === 0) throw new TypeError("at least one address is needed");
    this.deadline = checkedTime("deadline", options.deadline ?? 30_000);
    this.tryTimeout = checkedTime("tryTimeout", options.tryTimeout ?? 15_000);
    this.options = options;
  }

  /** Begins the tries of a call. */
  begin({ deadline = this.deadline, signal }: CallOptions): Tries {
    return new Tries(this, checkedTime("deadline", deadline), signal);
  }
}

/** The tries of one call. */
export class Tries {
  readonly #servers: Servers;
  readonly #end: number;
  readonly #signal: AbortSignal | undefined;
  #place: number;
  #failures = 0;

  constructor(servers: Servers, deadline: number, signal: AbortSignal | undefined) {
    this.#servers = servers;
    this.#end = performance.now() + deadline;
    this.#signal = signal;
    this.#place = servers.first;
  }

  /** Makes one try, and never throws. */
  async send(outgoing: Outgoing): Promise<Incoming> {
    const { addresses, tryTimeout, options } = this.#servers;
    const incoming: Incoming = { wasSent: false, status: 0, text: "" };
    const controller = new AbortController();
    const { signal } = controller;
    const cancel = () => controller.abort(this.#signal?.reason);
    const expire = () => controller.abort(new Error("no answer came in time"));
    const end = Math.max(this.#end, this.#failures > 0 ? performance.now() + RETRY_TIME_MIN : 0);
    const patience = Math.min(tryTimeout + (outgoing.silence ?? 0), TIMER_MAX);
    const startTimer = () => setTimeout(expire, Math.min(patience, end - performance.now()));
    let timer = startTimer();
    this.#signal?.addEventListener("abort", cancel);
    try {
      this.#signal?.throwIfAborted();
      const headers = { ...outgoing.headers };
      if (options.token !== undefined) {
        headers["authorization"] = `Bearer ${await tokenOf(options.token, signal)}`;
      }
      signal.throwIfAborted();
      incoming.wasSent = true;
      const { path, body = null } = outgoing;
      const method = body === null ? "GET" : "POST";
      const init = { method, headers, body, redirect: "manual" as const, signal };
      const response = await (options.fetch ?? fetch)(addresses[this.#place] + path, init);
      incoming.status = response.status;
      incoming.headers = response.headers;
      const reader = response.body?.getReader();
      const decoder = new TextDecoder();
      for (let part = await reader?.read(); part?.done === false; part = await reader?.read()) {
        incoming.text += decoder.decode(part.value as Uint8Array, { stream: true });
        // The answers of a large bulk may take longer than one try, as long as they keep coming.
        clearTimeout(timer);
        timer = startTimer();
      }
    } catch (cause) {
      // Where no token can be had, another address does not help.
      incoming.failure = { cause, isFinal: !incoming.wasSent && !signal.aborted };
      if (incoming.status === 0 && !signal.aborted && isBeforeSending(cause)) {
        incoming.wasSent = false;
      }
    } finally {
      clearTimeout(timer);
      this.#signal?.removeEventListener("abort", cancel);
    }
    return incoming;
  }

  /** Notes that the last try was answered. */
  succeed(): void {
    this.#servers.first = this.#place;
  }

  /** Notes that the last try failed, and waits for the next one; false where there is none. */
  async pause(incoming: Incoming): Promise<boolean> {
    const next = (this.#place + 1) % this.#servers.addresses.length;
    if (this.#servers.first === this.#place) this.#servers.first = next;
    this.#place = next;
    const retryAfter = incoming.headers?.get("retry-after") ?? "";
    const earliest = performance.now() + (/^\d+$/.test(retryAfter) ? Number(retryAfter) * 1000 : 0);
    if (earliest >= this.#end) return false;
    const spread = Math.min(PAUSE_FIRST * 2 ** this.#failures++, PAUSE_MAX);
    const until = Math.min(earliest + Math.random() * spread, this.#end);
    // Timers may fire a little early.
    while (performance.now() < until && !this.#signal?.aborted) {
      await sleep(Math.min(until - performance.now(), TIMER_MAX), this.#signal);
    }
    return until < this.#end && !this.#signal?.aborted;
  }
}

async function tokenOf(source: string | (() => string | Promise<string>), signal: AbortSignal) {
  if (typeof source === "string") return forHeader("a token", source);
  const token = await new Promise<string>((resolve, reject) => {
    signal.addEventListener("abort", () => reject(signal.reason));
    Promise.resolve(source()).then(resolve, reject);
  });
  return forHeader("a token", token);
}

function sleep(time: number, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve) => {
    const timer = setTimeout(wake, time);
    signal?.addEventListener("abort", wake);
    function wake() {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    }
  });
}
