declare module "quokka:time" {
  /** Milliseconds since 1970. */
  export type Time = number | bigint | Date;

  /** The date and time that clocks show in a time zone. */
  export interface Local {
    /** Such as `"2027-02-01"`. */
    date: string;
    /** Such as `"00:30:00"`. */
    time: string;
    /** From 1 for Monday to 7 for Sunday. */
    weekday: number;
    /** The difference from UTC, such as `"+01:00"`. */
    offset: string;
  }

  /** The local date and time in an IANA zone, such as `"Europe/Berlin"`. */
  export function local(time: Time, zone: string): Local;
  /** The milliseconds since 1970 of a local time, such as `"2027-02-01T09:30"`. */
  export function instant(local: string, zone: string): number;
  /** Adds a duration such as `"1 month"` or `"-2 days 12 hours"`, and returns milliseconds. */
  export function add(time: Time, duration: string, zone: string): number;
}

declare module "quokka:crypto" {
  /** A string is hashed as UTF-8. */
  export type Data = string | ArrayBuffer | ArrayBufferView;
  export type Encoding = "hex" | "base64" | "base64url";

  /** The SHA-256 digest, in hexadecimal by default. */
  export function sha256(data: Data, encoding?: Encoding): string;
  export function sha256(data: Data, encoding: "bytes"): Uint8Array;
  /** The HMAC-SHA256 of the data, in hexadecimal by default. */
  export function hmac(key: Data, data: Data, encoding?: Encoding): string;
  export function hmac(key: Data, data: Data, encoding: "bytes"): Uint8Array;
}
