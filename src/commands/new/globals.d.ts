// Adjusts TypeScript's standard library to the engine that runs handlers. tsconfig.json lists this
// file; its name starts with a dot so that other projects do not include it by accident.

// The library files that declare BigInt and matchAll also declare parts of Intl, so they are
// not used.
interface BigInt {
  toString(radix?: number): string;
  valueOf(): bigint;
}
interface BigIntConstructor {
  (value: bigint | boolean | number | string): bigint;
  readonly prototype: BigInt;
  asIntN(bits: number, value: bigint): bigint;
  asUintN(bits: number, value: bigint): bigint;
}
declare var BigInt: BigIntConstructor;

interface DataView<TArrayBuffer extends ArrayBufferLike> {
  getBigInt64(byteOffset: number, littleEndian?: boolean): bigint;
  getBigUint64(byteOffset: number, littleEndian?: boolean): bigint;
  setBigInt64(byteOffset: number, value: bigint, littleEndian?: boolean): void;
  setBigUint64(byteOffset: number, value: bigint, littleEndian?: boolean): void;
}

interface String {
  matchAll(pattern: RegExp): RegExpStringIterator<RegExpExecArray>;
}

// The ES5 library declares these three, and a declaration cannot be removed. With an abstract
// constructor and a result without methods, using them is an error.
declare namespace Intl {
  type AbstractConstructor = abstract new () => unknown;
  interface NotAvailableInHandlers {}
  interface CollatorConstructor extends AbstractConstructor {
    (...values: any[]): NotAvailableInHandlers;
  }
  interface DateTimeFormatConstructor extends AbstractConstructor {
    (...values: any[]): NotAvailableInHandlers;
  }
  interface NumberFormatConstructor extends AbstractConstructor {
    (...values: any[]): NotAvailableInHandlers;
  }
}

// The web APIs of handlers. They are not in quokka.d.ts, where they would conflict with the
// declarations of a project that uses the DOM library or @types/node.
declare var self: typeof globalThis;
declare var global: typeof globalThis;

declare class URL {
  constructor(url: string | URL, base?: string | URL);
  static canParse(url: string | URL, base?: string | URL): boolean;
  static parse(url: string | URL, base?: string | URL): URL | null;
  href: string;
  readonly origin: string;
  protocol: string;
  username: string;
  password: string;
  host: string;
  hostname: string;
  port: string;
  pathname: string;
  search: string;
  readonly searchParams: URLSearchParams;
  hash: string;
  toString(): string;
  toJSON(): string;
}

declare class URLSearchParams {
  constructor(init?: string | Iterable<readonly string[]> | Record<string, string>);
  readonly size: number;
  append(name: string, value: string): void;
  delete(name: string, value?: string): void;
  get(name: string): string | null;
  getAll(name: string): string[];
  has(name: string, value?: string): boolean;
  set(name: string, value: string): void;
  sort(): void;
  entries(): IterableIterator<[string, string]>;
  keys(): IterableIterator<string>;
  values(): IterableIterator<string>;
  forEach(callback: (value: string, name: string, all: this) => void, receiver?: unknown): void;
  [Symbol.iterator](): IterableIterator<[string, string]>;
  toString(): string;
}

declare class TextEncoder {
  readonly encoding: "utf-8";
  encode(text?: string): Uint8Array<ArrayBuffer>;
  encodeInto(text: string, destination: Uint8Array): { read: number; written: number };
}

declare class TextDecoder {
  constructor(label?: "utf-8" | "utf8", options?: { fatal?: boolean; ignoreBOM?: boolean });
  readonly encoding: "utf-8";
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;
  decode(input?: ArrayBuffer | ArrayBufferView, options?: { stream?: boolean }): string;
}

declare function structuredClone<Of>(value: Of, options?: { transfer?: ArrayBuffer[] }): Of;
declare function atob(base64: string): string;
declare function btoa(bytes: string): string;

/** Its results are the same every time a command is run. */
declare var crypto: {
  randomUUID(): `${string}-${string}-${string}-${string}-${string}`;
  getRandomValues<Integers extends ArrayBufferView>(array: Integers): Integers;
};
