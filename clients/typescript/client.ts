// What every client and every entity has.

import { segment, type Answer, type BundleAnswer, type Sender } from "./commands.js";
import type { Command, QuokkaError } from "./errors.js";
import { lookUp, membersOf, widen, type Table } from "./json.js";
import { ask, type Heard } from "./outcome.js";
import { Tries, type CallOptions } from "./transport.js";
import { unlessMissing, withQuery } from "./views.js";

/** An entity as it is now. */
export interface EntitySnapshot<Value> {
  readonly version: number;
  readonly state: Value;
  readonly committed_at: string;
}

/** What a command did to an entity. */
export interface FeedEvent<Name extends string, Value> {
  readonly entity_type: Name;
  readonly entity_id: string;
  readonly version: number;
  /** After the command; null where that deleted the entity. */
  readonly state: Value | null;
  /** How many functions of `reshape` the state has seen. Old events keep their old shape. */
  readonly shape?: number;
  readonly command: string;
  readonly command_id: string;
  readonly request: unknown;
  readonly response: unknown;
  readonly committed_at: string;
  readonly bundle?: { readonly id: string; readonly size: number; readonly index: number };
  readonly caller?: Table<unknown>;
  /** The options of each timer and call that it set, and null for each that it cancelled. */
  readonly tasks?: Table<Table<unknown> | null>;
}

/** A page of the feed. Store `next` together with what you made of the events. */
export interface FeedPage<Happened> {
  readonly events: Happened[];
  readonly next: string;
}

/** What is followed. */
export interface FollowOptions<Name> {
  /** Whose events; all by default. */
  readonly types?: readonly Name[] | undefined;
  /** A page's `next`, or `"now"`; the oldest event by default. */
  readonly since?: string | undefined;
  /** The most events of a page. */
  readonly limit?: number | undefined;
  /** Ends the loop, by throwing its reason. */
  readonly signal?: AbortSignal | undefined;
}

const POLL_SECONDS = 30;

/** A client without its entity types and views. */
export class BaseClient<EventsByType> {
  /** Names that are not public have a capital, which those of entity types lack. */
  protected readonly ownSender: Sender;

  constructor(sender: Sender) {
    this.ownSender = sender;
  }

  /** Sends a command, also one that an error held, and gives its whole answer. */
  send<Result>(command: Command<Result>, options?: CallOptions): Promise<Answer<Result>>;
  send(command: Command, options: CallOptions = {}): Promise<Answer> {
    return this.ownSender.send(command, options);
  }

  /** Sends commands that each stand alone. The list has an answer or an error for each. */
  bulk<Result>(
    commands: readonly Command<Result>[],
    options?: CallOptions,
  ): Promise<(Answer<Result> | QuokkaError)[]>;
  bulk(commands: readonly Command[], options?: CallOptions): Promise<(Answer | QuokkaError)[]>;
  bulk(commands: readonly Command[], options: CallOptions = {}): Promise<(Answer | QuokkaError)[]> {
    return this.ownSender.bulk(commands, options);
  }

  /** Sends commands of which all happen, or none. */
  bundle<Result>(
    commands: readonly Command<Result>[],
    options?: CallOptions,
  ): Promise<BundleAnswer<Result>>;
  bundle(commands: readonly Command[], options?: CallOptions): Promise<BundleAnswer>;
  bundle(commands: readonly Command[], options: CallOptions = {}): Promise<BundleAnswer> {
    return this.ownSender.bundle(commands, options);
  }

  /** The pages of the feed. It outlasts servers that are away, and throws only `Refused`. */
  async *follow<Name extends keyof EventsByType>(
    options: FollowOptions<Name> = {},
  ): AsyncGenerator<FeedPage<EventsByType[Name]>, void> {
    const { types, limit, signal } = options;
    if (types?.length === 0) throw new TypeError("types is empty: leave it out to follow all");
    const inquiry = { writes: false, read: (heard: Heard) => this.#page(heard) };
    for (let { since } = options; ;) {
      // "now" is made a token at once: asked again after a break, it would leave events out.
      const seconds = since === "now" ? 0 : POLL_SECONDS;
      const path = withQuery("/v1/feed", { types, since, limit, timeout: `${seconds}s` });
      const tries = new Tries(this.ownSender.servers, Infinity, signal);
      const asked = ask(tries, { path, silence: seconds * 1000 }, inquiry);
      const page = await asked.finally(() => signal?.throwIfAborted());
      const isNews = page.events.length > 0 || page.next !== since;
      since = page.next;
      if (isNews) yield page as FeedPage<EventsByType[Name]>;
    }
  }

  #page({ body: { events, next_batch } }: Heard): FeedPage<unknown> | undefined {
    if (!Array.isArray(events) || typeof next_batch !== "string") return undefined;
    const { records, states, commands } = this.ownSender.schemas;
    for (const event of events) {
      const { entity_type, command } = membersOf(event);
      const { request = [], response = [] } = lookUp(commands, `${entity_type}/${command}`) ?? {};
      const state = lookUp(states, String(entity_type)) ?? [];
      widen(event, [{ members: { state, request, response } }], records);
    }
    return { events, next: next_batch };
  }
}

/** An entity without its commands. */
export class BaseEntity<Value> {
  readonly #sender: Sender;
  readonly #type: string;
  readonly #id: string;

  constructor(sender: Sender, type: string, id: string) {
    this.#sender = sender;
    this.#type = type;
    this.#id = id;
  }

  /** Its state and version, or null where there is no such entity. */
  async get(options: CallOptions = {}): Promise<EntitySnapshot<Value> | null> {
    const { servers, schemas } = this.#sender;
    const path = `/v1/entities/${this.#type}/${segment(this.#id)}`;
    const shape = [{ members: { state: lookUp(schemas.states, this.#type) ?? [] } }];
    const read = ({ body }: Heard) =>
      body["version"] === undefined || body["state"] === undefined
        ? undefined
        : (widen(body, shape, schemas.records) as EntitySnapshot<Value>);
    const found = ask(servers.begin(options), { path }, { writes: false, read });
    return unlessMissing("entity-not-found", found);
  }

  /** Names that are not public have a capital, which those of commands lack. */
  protected async responseOf<Result>(
    command: Command<Result>,
    options: CallOptions = {},
  ): Promise<Result> {
    return (await this.#sender.send(command, options)).response as Result;
  }
}
