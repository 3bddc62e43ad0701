// What the modules of the console hand to each other. For editors and `tsc`; it is not served.

/** What is null or empty is left out. */
type Query = Record<string, any> | URLSearchParams;

/** An answer; `value` where it is JSON. */
type Reply = { status: number; headers: Headers; text: string; value: any };

type Offer = import("./offer.js").Offer;

/** What a screen is given. */
interface Place {
  /** Of the address, after the name of the screen. */
  parts: string[];
  query: URLSearchParams;
  offer: Offer;
  /** Aborted when the screen is left. */
  signal: AbortSignal;
}

/** An entity type, as far as whoever looks may use it. */
interface Type {
  name: string;
  idMax: number;
  mayRead: boolean;
  hasHistory: boolean;
  commands: Command[];
}

interface Command {
  name: string;
  summary: string;
  /** Of its request. */
  schema: any;
  /** Whether the server can make the id of the entity. */
  makesId: boolean;
  /** Whether it is for new entities only. */
  isForNew: boolean;
  /** Whether it only reads. */
  reads: boolean;
}

/** A command as clients store it. Where `entity_id` is empty, the server makes one. */
interface Sent {
  entity_type: string;
  entity_id: string;
  command: string;
  command_id: string;
  request?: any;
  if_version?: import("./json.js").Exact;
}

/** What an answer means for a command. */
type Verdict = { isInDoubt: boolean; said: Node };

/** A part of a form. Left empty, it reads `undefined`. */
type Field = { node: HTMLElement; read: () => any; hint?: string };

/** Where a field stands. It is needed where it and all that it stands in are required. */
type Within = { offer: Offer; name: string; isNeeded: boolean; depth: number };

/** What was added has no `before`, what was removed no `after`. */
type Change = { path: string[]; before?: any; after?: any };

/** The ways to the marked places of a tree, at which they end. */
type Marks = Map<string, Marks>;

/** How many lines a tree has so far, and what was opened or closed by hand. */
type Drawing = { lines: number; opened: Map<string, boolean> };

/** The schemas of a view's columns, `key` first. */
type Columns = Record<string, any>;

/** Gives what a button of dead letters does; without `entity`, to all. */
type Settle = (how: "retry" | "skip", entity?: string) => () => Promise<void>;

/** Gives what a button of tasks does: it asks first, and says in the end what the answer means. */
type Act = (
  method: string, target: string, question: string, done: (answer: any) => string,
) => () => Promise<void>;

/** A line of the metrics. */
type Sample = { name: string; labels: Record<string, string>; value: number };
