// Commands as data, and the four ways in which a call ends without an answer.

import { membersOf, type Table } from "./json.js";

/** A command as it is sent. Keep it with `stringify`, and read it again with `parse`. */
export interface Command<Result = unknown> {
  readonly entity_type: string;
  readonly entity_id: string;
  readonly command: string;
  readonly command_id?: string | undefined;
  readonly request?: unknown;
  readonly if_version?: number | bigint | undefined;
  /** In a bundle: for a place in the request, an earlier command and a place in its response. */
  readonly from?: Table<readonly [number, string]> | undefined;
  /** Never there: it carries the type of the response. */
  readonly responds?: Result;
}

/** What all errors tell. */
export interface Circumstances {
  readonly commands?: readonly Command[] | undefined;
  readonly command?: Command | undefined;
  readonly index?: number | undefined;
  readonly cause?: unknown;
}

/** A `Rejected`, a `Refused`, an `Unavailable` or an `Unknown`. */
export class QuokkaError extends Error {
  /** What was to happen, with its ids: one command, all of a bundle, or none for a read. */
  readonly commands: readonly Command[];
  /** The command, unless it is of a bundle: a part of that must not be sent alone. */
  readonly command: Command | undefined;
  /** Which command of a bundle is the reason, counted from 0. */
  readonly index: number | undefined;

  constructor(message: string, { commands, command, index, cause }: Circumstances = {}) {
    super(message, cause === undefined ? {} : { cause });
    this.commands = commands ?? [];
    this.command = command;
    this.index = index;
  }
}

/** A rule said no. `Rejected` is this class with the codes that your commands declare. */
export class RuleError<Code extends string, Details> extends QuokkaError {
  override readonly name = "Rejected";
  readonly code: Code;
  readonly details: Details;

  constructor(code: Code, message: string, details: Details, circumstances?: Circumstances) {
    super(message, circumstances);
    this.code = code;
    this.details = details;
  }
}

/** It did not happen, and asking again changes nothing. */
export class Refused extends QuokkaError {
  override readonly name = "Refused";
  readonly status: number;
  /** Such as `version-mismatch`; none where something else than quokka answered. */
  readonly code: string | undefined;
  /** Of `bundle-rejected`: why the command at `index` was refused, such as `entity-not-found`. */
  readonly innerCode: string | undefined;
  /** All that the server said. */
  readonly problem: Table<unknown>;

  constructor(status: number, problem: Table<unknown>, circumstances?: Circumstances) {
    const { code } = problem;
    const inner = membersOf(problem["problem"]);
    const { commands, index = -1 } = circumstances ?? {};
    const culprit = commands?.[index];
    const { detail = "no reason was given" } = { ...problem, ...inner };
    const what = culprit
      ? `command ${index} of the bundle, ${culprit.entity_type}/${culprit.entity_id} ` +
        `${culprit.command}: ${inner["code"] ?? code}`
      : `${status} ${code ?? "refused"}`;
    super(`${what}: ${detail}`, circumstances);
    this.innerCode = typeof inner["code"] === "string" ? inner["code"] : undefined;
    this.status = status;
    this.code = typeof code === "string" ? code : undefined;
    this.problem = problem;
  }
}

/** It did not happen, and may work later. `cause` is why the last try failed. */
export class Unavailable extends QuokkaError {
  override readonly name = "Unavailable";
}

/** It may have happened. Send `command`, or the bundle of `commands`, again to find out. */
export class Unknown extends QuokkaError {
  override readonly name = "Unknown";
}
