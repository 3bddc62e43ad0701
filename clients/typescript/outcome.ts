// What answers mean: whether it happened, did not, or may have.

import { QuokkaError, Refused, RuleError, Unavailable, Unknown } from "./errors.js";
import type { Circumstances } from "./errors.js";
import { membersOf, parse, type Table } from "./json.js";
import type { Incoming, Outgoing, Tries } from "./transport.js";

/** The codes of problems by which quokka says that this try did nothing, and another one may. */
const PASSING = /^(rate-limited|overloaded|shutting-down|bundle-timeout|storage-unavailable)$/;
/** Those by which it says that a fault kept it from happening. */
const FAULTS = /^(handler-failed|state-invalid|response-invalid|internal)$/;

/** A whole answer, or a line of a bulk. */
export interface Heard {
  readonly status: number;
  readonly body: Table<unknown>;
  readonly replayed: boolean;
  readonly mismatch: boolean;
}

/** What is asked. */
export interface Inquiry<Value> {
  /** Whether it changes something. */
  readonly writes: boolean;
  /** The value of a 200; none where the body is no such answer. */
  read(heard: Heard): Value | undefined;
  /** What its errors hold. */
  circumstances?(): Circumstances;
  /** Gives the details of a rejection their `bigint`s. `index` is that in a bundle. */
  details?(code: string, details: unknown, index: number): unknown;
}

/** The members of a text; none where it is no object of JSON. */
export function bodyOf(text: string): Table<unknown> {
  try {
    return membersOf(parse(text));
  } catch {
    return {};
  }
}

/** What is known of one inquiry, over all of its tries. */
export class Outcome<Value> {
  readonly #inquiry: Inquiry<Value>;
  #isInDoubt = false;
  #cause: unknown;
  #settled: Value | QuokkaError | undefined;

  constructor(inquiry: Inquiry<Value>) {
    this.#inquiry = inquiry;
  }

  /** Whether another try may tell more. */
  get isOpen(): boolean {
    return this.#settled === undefined;
  }

  /** Takes what came of a try, as a whole. */
  take({ wasSent, status, headers, text, failure }: Incoming): void {
    if (failure !== undefined) return this.miss(failure.cause, wasSent);
    const replayed = headers?.get("idempotency-replayed") === "true";
    const mismatch = headers?.get("idempotency-mismatch") === "true";
    this.hear({ status, body: bodyOf(text), replayed, mismatch });
  }

  /** Notes a try that gave no answer. */
  miss(cause: unknown, mayHaveHappened: boolean): void {
    this.#cause = cause;
    this.#isInDoubt ||= mayHaveHappened && this.#inquiry.writes;
  }

  /** Takes an answer. */
  hear(heard: Heard): void {
    const { status, body } = heard;
    const code = String(body["code"]);
    if (heard.mismatch && (status === 200 || status === 422)) {
      const detail = "this command id was used for another request";
      this.#settled = new Refused(422, { code: "command-id-reused", detail }, this.#told());
    } else if (status === 200) {
      this.#settled = this.#inquiry.read(heard);
      if (this.isOpen) this.miss(new Error("the answer cannot be read"), true);
    } else if ((status === 503 || status === 429) && PASSING.test(code)) {
      this.miss(new Error(`${status} ${code}: ${body["detail"]}`), false);
    } else if (status >= 500 && !(status === 500 && FAULTS.test(code))) {
      this.miss(new Error(`${status} ${body["code"] ?? "from something else than quokka"}`), true);
    } else {
      const error = this.#refusal(heard);
      // Only these are about the id. Beside any other, an earlier try may still be under way.
      const endsDoubt = status === 422 && (code === "rejected" || code === "command-id-reused");
      this.#cause = error;
      this.#settled = this.#isInDoubt && !endsDoubt ? this.end() : error;
    }
  }

  /** What it comes to where nothing more is tried. */
  end(): Value | QuokkaError {
    if (this.#settled !== undefined) return this.#settled;
    const told = { ...this.#told(), cause: this.#cause };
    let reason = this.#cause;
    while (reason instanceof Error && reason.cause instanceof Error) reason = reason.cause;
    if (!this.#isInDoubt) return new Unavailable(`quokka is not available (${reason})`, told);
    const what = told.command === undefined ? "the bundle" : `command ${told.command.command_id}`;
    return new Unknown(`${what} may have happened (${reason})`, told);
  }

  #told(): Circumstances {
    return this.#inquiry.circumstances?.() ?? {};
  }

  #refusal({ status, body }: Heard): QuokkaError {
    const index = typeof body["index"] === "number" ? body["index"] : undefined;
    const told = { ...this.#told(), index };
    const problem = body["code"] === "bundle-rejected" ? membersOf(body["problem"]) : body;
    const { code, message, details = null } = membersOf(problem["rejection"]);
    if (status !== 422 || problem["code"] !== "rejected" || typeof code !== "string") {
      return new Refused(status, body, told);
    }
    const exact = this.#inquiry.details?.(code, details, index ?? 0) ?? details;
    return new RuleError(code, String(message ?? code), exact, told);
  }
}

/** Tries until there is an answer, and throws where there is none. */
export async function ask<Value>(
  tries: Tries,
  outgoing: Outgoing,
  inquiry: Inquiry<Value>,
): Promise<Value> {
  const outcome = new Outcome(inquiry);
  let incoming: Incoming;
  do {
    incoming = await tries.send(outgoing);
    outcome.take(incoming);
  } while (outcome.isOpen && !incoming.failure?.isFinal && (await tries.pause(incoming)));
  if (!outcome.isOpen) tries.succeed();
  const result = outcome.end();
  if (incoming.failure?.isFinal && result instanceof Unavailable) throw incoming.failure.cause;
  if (result instanceof QuokkaError) throw result;
  return result;
}
