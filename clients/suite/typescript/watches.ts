// Watches that share a connection. The scenarios have only one watch at a time.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, type Fetcher } from "./clients/suite/index.js";

const result = 'event: result\ndata: {"version":1,"state":{"balance":0}}';
const unavailable = 'event: problem\ndata: {"status":503}';

/** A client whose server sends one event for each path in turn, and then keeps the stream open. */
function served(answer: (path: string) => Promise<string>) {
  const fetch: Fetcher = async (_url, { body, signal }) => {
    const { paths } = JSON.parse(body ?? "") as { paths: string[] };
    const start = async (stream: ReadableStreamDefaultController<Uint8Array>) => {
      signal.addEventListener("abort", () => stream.error(signal.reason));
      for (const [id, path] of paths.entries()) {
        const event = await answer(path);
        if (signal.aborted) return;
        stream.enqueue(new TextEncoder().encode(`id: ${id}\n${event}\n\n`));
      }
    };
    return new Response(new ReadableStream({ start: (stream) => void start(stream) }));
  };
  return connect("http://127.0.0.1:9865", { fetch });
}

/** Only a failing test waits this long. */
const options = { signal: AbortSignal.timeout(60_000) };

// Every watch gets its result, although another one is opened and closed all the time.
{
  const quokka = served(() => sleep(30, result));
  const standing = Array.from({ length: 20 }, (_, id) => quokka.account(`${id}`).watch(options));
  let other = quokka.account("other").watch();
  const scrolling = setInterval(() => {
    other.close();
    other = quokka.account("other").watch();
    void other.next();
  }, 15);
  const firsts = await Promise.all(standing.map((watch) => watch.next()));
  assert.ok(firsts.every(({ value }) => value?.version === 1));
  clearInterval(scrolling);
  for (const watch of [other, ...standing]) watch.close();
}

// A 5xx for one path is retried, and the other paths get their results meanwhile.
{
  let isFailing = true;
  const quokka = served(async (path) => (isFailing && path.endsWith("/a") ? unavailable : result));
  const [a, b] = [quokka.account("a").watch(options), quokka.account("b").watch(options)];
  const first = a.next();
  assert.equal((await b.next()).value?.version, 1);
  isFailing = false;
  assert.equal((await first).value?.version, 1);
  for (const watch of [a, b]) watch.close();
}

// Frequent changes replace the request of 20 watches at most once in 200 ms.
{
  let requests = 0;
  const quokka = served(async (path) => {
    if (path.endsWith("/0")) requests++;
    return result;
  });
  const startedAt = performance.now();
  const standing = Array.from({ length: 20 }, (_, id) => quokka.account(`${id}`).watch(options));
  await Promise.all(standing.map((watch) => watch.next()));
  for (let round = 0; round < 4; round++) {
    const other = quokka.account("other").watch(options);
    await other.next();
    other.close();
  }
  assert.ok(requests > 4 && requests <= 1 + (performance.now() - startedAt) / 200, `${requests}`);
  for (const watch of standing) watch.close();
}
