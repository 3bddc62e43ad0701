// Erasure of entities and callers.

import { Unavailable, Unknown } from "./errors.js";
import { ask, type Heard } from "./outcome.js";
import type { CallOptions, Servers } from "./transport.js";

/** The default deadline for erasing a caller, which reads every event. */
export const callerErasureTime: number = 30 * 60_000;

/** Repeats an erasure until the server confirms that it is complete. */
export async function eraseAt(servers: Servers, path: string, options: CallOptions): Promise<true> {
  // An attempt may use the whole deadline, because the server responds only when it has finished.
  const outgoing = { method: "DELETE", path, silence: options.deadline ?? servers.deadline };
  const read = ({ body }: Heard) => (body["erased"] === true ? true : undefined);
  try {
    return await ask<true>(servers.begin(options), outgoing, { writes: false, read });
  } catch (error) {
    // Even after a 503, the erasure may have started.
    if (!(error instanceof Unavailable)) throw error;
    const message = `the erasure may be incomplete, so repeat it: ${error.message}`;
    throw new Unknown(message, { cause: error.cause });
  }
}
