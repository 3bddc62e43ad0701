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
