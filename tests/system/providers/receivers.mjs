// Runs the recipes of docs/guides/deliveries.md.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { serve } from "../console/server.mjs";

const { TEST_CHDB, TEST_PACKAGES, TEST_STRIMZI_OPENAPI } = process.env;
const here = (path) => fileURLToPath(new URL(path, import.meta.url));
const guide = readFileSync(here("../../../docs/guides/deliveries.md"), "utf8");
const blocks = (heading) => [...guide.split(`# ${heading}\n`)[1].matchAll(/```\w+\n(.*?)```/gs)]
  .map((match) => match[1]);
const scratch = mkdtempSync(`${tmpdir()}/quokka-receivers-`);
process.on("exit", () => rmSync(scratch, { recursive: true, force: true, maxRetries: 5 }));

const STATE = String.raw`{"balance":9007199254740993,"name":"Zoë \"🦘\"\n\\;","tags":[null,{}]}`;

/** Starts a server with a recipe, for a receiver on this port, and writes seven events. */
async function deliver(t, recipe, port) {
  const project = mkdtempSync(`${scratch}/project-`);
  mkdirSync(`${project}/entities`);
  writeFileSync(`${project}/entities/account.js`,
    'import { documents } from "quokka:documents"; export const commands = documents();');
  writeFileSync(`${project}/quokka.toml`, `entities.path = "entities"
    storage.url = "sqlite:quokka.sqlite"
    ${recipe.replace(/\/\/[^/]+/, `//127.0.0.1:${port}`)}`);
  const server = await serve(project);
  t.after(server.stop);
  for (const id of ["alice", "bob", "cy", "dee"]) await server.send(`account/${id}/put`, { balance: 1 });
  await server.send("account/alice/put", STATE);
  await server.send("account/cy/delete", {});
  await server.ask("/v1/entities/account/dee", { method: "DELETE" });
  return server;
}

async function until(server, holds) {
  for (const deadline = Date.now() + 120_000; ; await setTimeout(20)) {
    const [status] = JSON.parse(await server.ask("/v1/admin/deliveries")).deliveries;
    if (holds(status)) return status;
    assert.ok(Date.now() < deadline, JSON.stringify(status));
  }
}
const isDone = (it) => it.status === "running" && it.lag_events === 0;

test("ClickHouse stores the documents unchanged", { skip: !TEST_CHDB && "needs pip" }, async (t) => {
  const options = { env: { ...process.env, PYTHONPATH: TEST_CHDB }, stdio: ["ignore", "pipe", "inherit"] };
  const child = spawn("python3", [here("clickhouse.py"), `${scratch}/clickhouse`], options);
  const ended = once(child, "close");
  t.after(() => (child.kill("SIGKILL"), ended));
  const port = parseInt(await once(child.stdout, "data"));
  const sql = async (body) => (await fetch(`http://127.0.0.1:${port}`, { method: "POST", body })).text();
  const [table, recipe, query] = blocks("Deliver to ClickHouse");
  assert.equal(await sql(table), "");

  const mistaken = await deliver(t, recipe.replace('format = "jsonl"', ""), port);
  await until(mistaken, (it) => it.reason?.startsWith("status 500"));
  await mistaken.stop();
  assert.equal(await sql("SELECT count() FROM documents"), "0\n");

  // The second server sends the same versions again.
  for (const _ of [1, 2]) await until(await deliver(t, recipe, port), isDone);
  assert.equal(await sql(query), "alice\t9007199254740993\nbob\t1\n");
  await sql("OPTIMIZE TABLE documents FINAL");
  const rows = "SELECT version, state FROM documents WHERE committed_at > now() - 3600 ORDER BY entity_id";
  assert.equal(await sql(rows), `2\t${STATE}\n1\t{"balance":1}\n2\t\n2\t\n`);
});

test("a Kafka bridge gets every event, although it reports errors with status 200", async (t) => {
  const [requests, stored] = [[], new Map()];
  let respond = () => ({ error_code: 400, message: "unknown field" });
  const bridge = createServer(async (request, response) => {
    const body = JSON.parse(await text(request));
    requests.push({ path: request.url, type: request.headers["content-type"], body });
    response.end(JSON.stringify(respond(body.records)));
  }).listen(0, "127.0.0.1").unref();
  await once(bridge, "listening");
  const server = await deliver(t, `${blocks("Deliver to Kafka")[0]}batch_max = 2`, bridge.address().port);
  await until(server, (it) => it.reason?.includes("error_code 400"));
  respond = (records) => ({ offsets: records.map(() => ({ error_code: 404, message: "no topic" })) });
  await until(server, (it) => it.reason?.includes("error_code 404"));
  const store = ({ key, value }) => stored.set(`${key} ${value.version}`, value).size;
  respond = (records) => ({ offsets: records.map((it) => ({ partition: 0, offset: store(it) })) });
  await until(server, isDone);

  const { events } = JSON.parse(await server.ask("/v1/feed?erased=true"));
  assert.deepEqual(stored, new Map(events.map((it) => [`account/${it.entity_id} ${it.version}`, it])));
  assert.equal(Math.max(...requests.map(({ body }) => body.records.length)), 2);
  for (const { path, type, body } of requests) {
    assert.deepEqual([path, type], ["/topics/accounts", "application/vnd.kafka.json.v2+json"]);
    // The bridge refuses unknown fields.
    assert.deepEqual(body, { records: body.records.map(({ key, value }) => ({ key, value })) });
  }
  const skip = !TEST_STRIMZI_OPENAPI && "needs TEST_STRIMZI_OPENAPI";
  await t.test("the requests match Strimzi's schema", { skip }, () => {
    const { paths, components } = JSON.parse(readFileSync(TEST_STRIMZI_OPENAPI, "utf8"));
    const { schema } = paths["/topics/{topicname}"].post.requestBody.content[requests[0].type];
    const Ajv = createRequire(`${TEST_PACKAGES}/`)("ajv/dist/2020");
    const isValid = new Ajv({ strict: false, validateFormats: false }).compile({ ...schema, components });
    for (const { body } of requests) assert.ok(isValid(body), JSON.stringify(isValid.errors));
    assert.ok(!isValid({ events }));
  });
});
