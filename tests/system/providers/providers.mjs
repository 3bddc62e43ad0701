import assert from "node:assert/strict";
import { createHmac } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { text } from "node:stream/consumers";
import { after, test } from "node:test";
import { serve } from "../console/server.mjs";

const libraries = `${process.env.TEST_PACKAGES}/libraries.mjs`;
writeFileSync(libraries, `
  export { default as Stripe } from "stripe";
  export { Webhook as Standard } from "standardwebhooks";
  export { Webhook as Svix } from "svix";
  export { sign as signAsGitHub } from "@octokit/webhooks-methods";
  export { default as bolt } from "@slack/bolt";
  export { Paddle } from "@paddle/paddle-node-sdk";
  export { default as qs } from "qs";`);
const { Stripe, Standard, Svix, signAsGitHub, bolt, Paddle, qs } = await import(libraries);

const SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
const PHRASE = "a phrase, with spaces and ünïcode";

const receiver = createServer().listen(0, "127.0.0.1");
await once(receiver, "listening");
const project = mkdtempSync(`${tmpdir()}/quokka-providers-`);
mkdirSync(`${project}/entities`);
writeFileSync(`${project}/entities/notice.js`, `
  export const id = { maxLength: 64 };
  export const commands = {
    receive: { creates: true, internal: true, handle: (state, { body }) => void (state.body = body) },
    call: { creates: true, handle: (state, options, { call }) => call({ to: "shop", ...options }) },
    date: { creates: true, handle: (state, _, { call }) => call({ to: "shop", form: { at: new Date(0) } }) },
  };`);
writeFileSync(`${project}/quokka.toml`, `
  entities.path = "entities"
  storage.url = "sqlite:quokka.sqlite"
  calls.shop = { url = "http://127.0.0.1:${receiver.address().port}", secret = "${SECRET}" }
  hooks.stripe = { verify = "stripe", secret = "${SECRET}", run = "notice.receive" }
  hooks.standard = { verify = "standard", secret = "${SECRET}", run = "notice.receive" }
  hooks.slack = { verify = "slack", secret = "${PHRASE}", run = "notice.receive" }
  hooks.paddle = { verify = "paddle", secret = "${PHRASE}", run = "notice.receive" }
  [hooks.github]
  verify = "hmac"
  header = "X-Hub-Signature-256"
  secret = "${PHRASE}"
  run = "notice.receive"`);
const server = await serve(project);
after(async () => {
  await server.stop();
  receiver.close();
  rmSync(project, { recursive: true });
});

const standardHeaders = (Library, prefix) => (body, id, time) => ({
  [`${prefix}-id`]: id,
  [`${prefix}-timestamp`]: String(time),
  [`${prefix}-signature`]: new Library(SECRET).sign(id, new Date(time * 1000), body),
});
// The libraries of Slack and Paddle only verify, so they confirm these signatures.
const mac = (text) => createHmac("sha256", PHRASE).update(text).digest("hex");
function slackHeaders(body, id, time) {
  const signature = `v0=${mac(`v0:${time}:${body}`)}`;
  const headers = { "x-slack-request-timestamp": time, "x-slack-signature": signature };
  bolt.verifySlackRequest({ signingSecret: PHRASE, body, headers, nowMilliseconds: time * 1000 });
  return headers;
}
async function paddleHeaders(body, id, time) {
  const sign = (at) => `ts=${at};h1=${mac("of an earlier secret")};h1=${mac(`${at}:${body}`)}`;
  // It refuses a signature that is five seconds old.
  assert.ok(await new Paddle("key").webhooks.isSignatureValid(body, PHRASE, sign(time + 86400)));
  return { "Paddle-Signature": sign(time) };
}
const SENDERS = {
  Slack: ["slack", slackHeaders],
  Paddle: ["paddle", paddleHeaders],
  Stripe: ["stripe", (payload, id, timestamp) => ({
    "Stripe-Signature":
      Stripe.webhooks.generateTestHeaderString({ payload, secret: SECRET, timestamp }),
  })],
  Standard: ["standard", standardHeaders(Standard, "webhook")],
  Svix: ["standard", standardHeaders(Svix, "svix")],
  GitHub: ["github", async (body) => ({ "X-Hub-Signature-256": await signAsGitHub(PHRASE, body) })],
};

for (const [sender, [hook, sign]] of Object.entries(SENDERS)) {
  test(`a signature by the library of ${sender} verifies`, async () => {
    const event = { id: `evt_${sender}`, event_id: `evt_${sender}`, name: "Zoë \u2028 🦘" };
    // Parsing and printing this would change its bytes.
    const body = `${JSON.stringify(event, null, "\t").replaceAll("\n", "\r\n")}\n`;
    const now = Math.floor(Date.now() / 1000);
    const deliver = async (sent, time) => {
      const options = { method: "POST", body: sent, headers: await sign(body, event.id, time) };
      return (await fetch(`${server.base}/v1/hooks/${hook}`, options)).status;
    };
    assert.equal(await deliver(body.trim(), now), 401);
    if (hook !== "github") assert.equal(await deliver(body, now - 3600), 401);
    assert.deepEqual([await deliver(body, now), await deliver(body, now - 1)], [200, 200]);
    const { events } = JSON.parse(await server.ask("/v1/feed"));
    const bodies = events.map(({ request }) => request.body);
    assert.deepEqual(bodies.filter((it) => it?.id === event.id), [event]);
  });
}

test("a signed challenge of Slack is answered, and not recorded", async () => {
  const body = JSON.stringify({ type: "url_verification", challenge: "3eZbrw1a" });
  const deliver = (signed) => fetch(`${server.base}/v1/hooks/slack`,
    { method: "POST", body, headers: slackHeaders(signed, "", Math.floor(Date.now() / 1000)) });
  assert.equal((await deliver("{}")).status, 401);
  const response = await deliver(body);
  assert.deepEqual([response.headers.get("content-type"), await response.text()], ["text/plain", "3eZbrw1a"]);
  assert.doesNotMatch(await server.ask("/v1/feed"), /3eZbrw1a/);
});

/** What a form can express: strings, in objects and arrays. */
const asStrings = (value) =>
  JSON.parse(JSON.stringify(value), (_, it) => (typeof it === "object" ? it ?? undefined : `${it}`));

test("another parser decodes forms and queries to the same values", async () => {
  const awkward = ["", " ", "a+b c", "a&b=c", "100%", "%26", "[0]", "#?/\\", "\r\n\0", "é€🦘", "a,b;"];
  const forms = [
    { amount: 500, negative: -1.5, yes: true, no: false, none: null },
    { metadata: { order: "o-7", "a key&=+%é": "x", none: null }, expand: ["a", "b"] },
    { items: [{ price: "p1", tax: ["t1", "t2"] }, { price: "p2", data: { deep: { er: 1 } } }] },
    { many: Array.from({ length: 30 }, (_, at) => at), grid: [[1, 2], [3]] },
    { awkward, text: awkward.join("") },
  ];
  for (const [at, form] of forms.entries()) {
    const arrived = once(receiver, "request");
    await server.send(`notice/form${at}/call`, { form, query: form });
    const [request, response] = await arrived;
    const body = await text(request);
    response.end();
    for (const encoded of [body, request.url.split("?")[1]]) {
      assert.deepEqual(qs.parse(encoded, { depth: 10, arrayLimit: 100 }), asStrings(form));
    }
    const signed = new Standard(SECRET).sign(request.headers["webhook-id"],
      new Date(request.headers["webhook-timestamp"] * 1000), body);
    assert.equal(request.headers["webhook-signature"], signed);
  }
});

test("a Date in a form is text, as the manual says", async () => {
  const arrived = once(receiver, "request");
  await server.send("notice/date/date", {});
  const [request, response] = await arrived;
  assert.deepEqual(qs.parse(await text(request)), { at: "1970-01-01T00:00:00.000Z" });
  response.end();
});
