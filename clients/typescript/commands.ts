// Commands: one alone, many at once, and bundles.

import type { Command, QuokkaError } from "./errors.js";
import { lookUp, membersOf, parse, stringify, widen } from "./json.js";
import type { Contents, Shape, Table } from "./json.js";
import { ask, bodyOf, Outcome, type Heard, type Inquiry } from "./outcome.js";
import { forHeader, type CallOptions, type Incoming, type Servers } from "./transport.js";

/** What the client has to know of the schemas while it runs. */
export interface Schemas {
  readonly records: Table<Contents>;
  readonly states: Table<Shape>;
  /** By names such as `account/charge`. */
  readonly commands: Table<CommandSchemas>;
}

/** The same of one command. */
export interface CommandSchemas {
  readonly reads?: boolean;
  readonly request?: Shape;
  readonly response?: Shape;
  readonly rejects?: Table<Shape>;
}

/** What a command that only reads takes. */
export interface VersionOptions {
  /** Only if the entity is at this version; 0 is one that has none yet. */
  readonly ifVersion?: number | bigint;
}

/** What any other command takes. */
export interface CommandOptions extends VersionOptions {
  /** It happens once for each id: name what is wanted, as in `pay-31`. A UUID by default. */
  readonly id?: string;
}

/** What a command in a bundle takes besides. */
export interface BundleOptions<Pointers extends string = string> {
  /** `{ "/amount": [0, "/balance"] }` puts `balance` of the first response into `amount`. */
  readonly from?: { readonly [Pointer in Pointers]: readonly [number, string] };
}

/** A request that may lack the members which `from` fills in, and no others. */
export type Lacking<Whole, Pointers extends string> = [Pointers] extends [never]
  ? Whole
  : string extends Pointers
    ? Whole
    : Whole extends readonly unknown[]
      ? Whole
      : Whole extends object
        ? LackingMembers<Whole, Pointers>
        : Whole;

type LackingMembers<Whole, Pointers extends string> = {
  [Name in keyof Whole as PointerTo<Name> extends Pointers ? Name : never]?: Whole[Name];
} & {
  [Name in keyof Whole as PointerTo<Name> extends Pointers ? never : Name]: Lacking<
    Whole[Name],
    PointersWithin<Pointers, PointerTo<Name>>
  >;
};
type PointerTo<Name> = `/${Name & string}`;
type PointersWithin<Pointers, Outer extends string> = Pointers extends `${Outer}/${infer Inner}`
  ? `/${Inner}`
  : never;

/** All that a command was answered. */
export interface Answer<Result = unknown> {
  readonly response: Result;
  readonly version: number;
  /** Its place in the log, for `min` of views. A command that only reads has none. */
  readonly token: string | undefined;
  /** Whether it had happened before this try. */
  readonly replayed: boolean;
}

/** What a bundle was answered. Beside commands that write, those that only read tell nothing. */
export interface BundleAnswer<Result = unknown> {
  readonly results: Partial<Answer<Result>>[];
  readonly token: string | undefined;
  readonly replayed: boolean;
}

/** A text as a part of a path. URLs resolve dots however they are escaped. */
export function segment(text: string): string {
  if (typeof text === "string" && !/^\.{0,2}$/.test(text)) return encodeURIComponent(text);
  throw new TypeError(`${JSON.stringify(text)} cannot be an id or a key`);
}

function tokenIn(body: Table<unknown>): string | undefined {
  return typeof body["token"] === "string" ? body["token"] : undefined;
}

/** Sends the commands of one client. */
export class Sender {
  readonly servers: Servers;
  readonly schemas: Schemas;

  constructor(servers: Servers, schemas: Schemas) {
    this.servers = servers;
    this.schemas = schemas;
  }

  async send(given: Command, options: CallOptions): Promise<Answer> {
    const command = this.#complete(given);
    const { entity_type, entity_id, command_id, request, if_version, from } = command;
    if (Object.keys(from ?? {}).length > 0) throw new TypeError("`from` is for bundles only");
    const path = `/v1/entities/${[entity_type, entity_id, command.command].map(segment).join("/")}`;
    const body = request === undefined ? "" : stringify(request);
    const headers: { [name: string]: string } = { "content-type": "application/json" };
    if (command_id !== undefined) headers["idempotency-key"] = forHeader("an id", command_id);
    if (if_version !== undefined) headers["if-match"] = `"${BigInt(if_version)}"`;
    const asSent = () => (body === "" ? command : { ...command, request: parse(body) });
    return ask(this.servers.begin(options), { path, headers, body }, this.#alone(command, asSent));
  }

  async bulk(given: readonly Command[], options: CallOptions): Promise<(Answer | QuokkaError)[]> {
    const all = given.map((one) => {
      const command = this.#complete(one);
      const line = `${stringify(command)}\n`;
      const outcome = new Outcome(this.#alone(command, () => parse(line) as Command));
      return { line, outcome };
    });
    const tries = this.servers.begin(options);
    const headers = { "content-type": "application/x-ndjson" };
    let open = all;
    while (open.length > 0) {
      const body = open.map(({ line }) => line).join("");
      const incoming = await tries.send({ path: "/v1/commands", headers, body });
      const outcomes = open.map(({ outcome }) => outcome);
      if (incoming.status === 200) takeLines(incoming, outcomes);
      else for (const outcome of outcomes) outcome.take(incoming);
      open = open.filter(({ outcome }) => outcome.isOpen);
      if (open.length === 0) tries.succeed();
      else if (incoming.failure?.isFinal || !(await tries.pause(incoming))) break;
    }
    return all.map(({ outcome }) => outcome.end());
  }

  async bundle(given: readonly Command[], options: CallOptions): Promise<BundleAnswer> {
    const commands = given.map((one) => this.#complete(one));
    const body = stringify({ commands });
    const outgoing = { path: "/v1/bundles", headers: { "content-type": "application/json" }, body };
    return ask(this.servers.begin(options), outgoing, {
      writes: commands.some((command) => command.command_id !== undefined),
      circumstances: () => parse(body) as { commands: Command[] },
      details: (code, details, index) => this.#details(commands[index], code, details),
      read: (heard) => {
        const { body, replayed } = heard;
        const told = body["results"];
        if (!Array.isArray(told) || told.length !== commands.length) return undefined;
        const results: Partial<Answer>[] = [];
        for (const [index, command] of commands.entries()) {
          const result = membersOf(told[index]);
          const answer = this.#answer(command, { ...heard, body: result });
          // Of a condition, only the entity is told.
          if (answer === undefined && result["entity_id"] === undefined) return undefined;
          results.push(answer ?? { replayed });
        }
        return { results, token: tokenIn(body), replayed };
      },
    });
  }

  /** Those of a command; none where the client was written without it. */
  schemasOf(command: Command): CommandSchemas | undefined {
    return lookUp(this.schemas.commands, `${command.entity_type}/${command.command}`);
  }

  /** With an id unless it only reads, and with no member that the server does not take. */
  #complete(given: Command): Command {
    const { entity_type, entity_id, command, request } = given;
    const reads = this.schemasOf(given)?.reads;
    const command_id = given.command_id ?? (reads ? undefined : crypto.randomUUID());
    // Stores tend to give null for what was left out.
    const [if_version, from] = [given.if_version ?? undefined, given.from ?? undefined];
    return { entity_type, entity_id, command, command_id, request, if_version, from };
  }

  /** Errors hold the command as it was sent: its caller may have changed the request since. */
  #alone(command: Command, asSent: () => Command): Inquiry<Answer> {
    return {
      writes: command.command_id !== undefined,
      read: (heard) => this.#answer(command, heard),
      details: (code, details) => this.#details(command, code, details),
      circumstances: () => {
        const sent = asSent();
        return { command: sent, commands: [sent] };
      },
    };
  }

  #answer(command: Command, { body, replayed }: Heard): Answer | undefined {
    const { version, response } = body;
    if (typeof version !== "number" || response === undefined) return undefined;
    const exact = widen(response, this.schemasOf(command)?.response, this.schemas.records);
    return { response: exact, version, token: tokenIn(body), replayed };
  }

  #details(command: Command | undefined, code: string, details: unknown): unknown {
    let shape = command && lookUp(this.schemasOf(command)?.rejects, code);
    // `Rejected` promises the declared details by the code alone, whichever command it is from.
    for (const other of Object.values(this.schemas.commands)) shape ??= lookUp(other.rejects, code);
    return widen(details, shape, this.schemas.records);
  }
}

/** Gives each command of a bulk its line. */
function takeLines({ text, failure }: Incoming, outcomes: readonly Outcome<Answer>[]): void {
  const lines = text.split("\n").slice(0, -1);
  const cause = failure?.cause ?? new Error("the answer has no line for this command");
  let isInStep = true;
  for (const [index, outcome] of outcomes.entries()) {
    const body = bodyOf(lines[index] ?? "");
    const { status, replayed, mismatch } = body;
    // Behind a line that cannot be read, nobody knows which command a line is for.
    isInStep &&= typeof status === "number";
    const marks = { replayed: replayed === true, mismatch: mismatch === true };
    if (isInStep) outcome.hear({ status: Number(status), body, ...marks });
    else outcome.miss(cause, true);
  }
}

/** Makes the commands of one entity. Names here have a capital, which those of commands lack. */
export class CommandMaker {
  readonly #entity: { entity_type: string; entity_id: string };

  constructor(type: string, id: string) {
    this.#entity = { entity_type: type, entity_id: id };
  }

  /** Where any request will do, no type tells that options stand in its place. */
  protected checkRequest(method: string, request: unknown, options: unknown, reads: boolean): void {
    if (options !== undefined) return;
    const names = Object.keys(membersOf(request));
    const isOption = (name: string) => OPTIONS.test(name) || (name === "id" && !reads);
    if (names.length === 0 || !names.every(isOption)) return;
    const given = `{ ${names.join(", ")} }`;
    throw new TypeError(
      `options are the second argument: write ${method}(null, ${given}), ` +
        `or ${method}(${given}, {}) where this is the request`,
    );
  }

  protected makeReading<Result>(
    command: string,
    request: unknown,
    options: VersionOptions & BundleOptions<never> = {},
  ): Command<Result> {
    const if_version = unlessLost(options, "ifVersion");
    return { ...this.#entity, command, request, if_version, from: options.from };
  }

  /** It has its id at once, so that it happens once however often it is sent. */
  protected makeWriting<Result>(
    command: string,
    request: unknown,
    options: CommandOptions & BundleOptions<never> = {},
  ): Command<Result> {
    const command_id = unlessLost(options, "id") ?? crypto.randomUUID();
    return { ...this.makeReading<Result>(command, request, options), command_id };
  }
}

const OPTIONS = /^(ifVersion|deadline|signal|from)$/;

/** A value that got lost must not pass for none: the command would happen twice, or unchecked. */
function unlessLost<Name extends keyof CommandOptions>(options: CommandOptions, name: Name) {
  const value = options[name];
  if (!(name in options) || (value !== undefined && value !== null)) return value;
  throw new TypeError(`${name} is ${value}: give one, or leave it out`);
}
