// Live queries of the generated TypeScript client, in a browser and over plain HTTP/1.1.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { binary, newProject, serve } from "./server.mjs";
import { launch } from "./visit.mjs";

/** Only a failing test waits this long. */
const TIMEOUT = 60_000;
const PAGE = `<!doctype html><body><script type="module">
  import { connect } from "./index.js";
  window.quokka = connect(new URLSearchParams(location.search).get("server"));
  window.watches = {};
  window.show = async (id, watch, text) => {
    const line = document.body.appendChild(document.createElement("p"));
    watches[id] = watch;
    try {
      for await (const result of watch) line.textContent = id + " " + text(result);
      line.textContent = id + " closed";
    } catch (error) {
      line.textContent = id + " " + error.name + " " + error.code;
    }
  };
</script>`;

const project = newProject();
execFileSync(binary, ["client", "typescript", "--to", "site"], { cwd: project });
const flags = ["--target", "es2022", "--module", "es2022", "--strict", "index.ts"];
execFileSync(process.env.TEST_TSC, ["--ignoreConfig", ...flags], { cwd: `${project}/site` });
const site = createServer(({ url }, response) => {
  const isScript = url === "/index.js";
  response.setHeader("Content-Type", isScript ? "text/javascript" : "text/html");
  response.end(isScript ? readFileSync(`${project}/site/index.js`) : PAGE);
}).listen(0, "127.0.0.1");
await once(site, "listening");
const origin = `http://127.0.0.1:${site.address().port}`;
appendFileSync(`${project}/quokka.toml`, `\n[http]\norigins = ["${origin}"]\n`);
const [server, browser] = await Promise.all([serve(project), launch()]);
after(() => Promise.all([browser.close(), server.stop(), site.close()]));

/** The tabs of one profile share the browser's six connections to a host. */
async function newProfile(t) {
  const profile = await browser.newContext();
  profile.setDefaultTimeout(TIMEOUT);
  t.after(() => profile.close());
  return profile;
}

/** `sent` has the number of paths of each watch request, and `open` the unfinished requests. */
async function openTab(profile) {
  const tab = Object.assign(await profile.newPage(), { sent: [], open: new Set() });
  tab.on("pageerror", (error) => assert.fail(error));
  tab.on("request", (request) => {
    if (request.method() !== "POST" || !request.url().endsWith("/v1/watch")) return;
    tab.sent.push(request.postDataJSON().paths.length);
    tab.open.add(request);
  });
  for (const end of ["requestfinished", "requestfailed"]) tab.on(end, (it) => tab.open.delete(it));
  await tab.goto(`${origin}/?server=${server.base}`);
  return tab;
}

async function hasOpen(tab, count) {
  const end = Date.now() + TIMEOUT;
  while (tab.open.size !== count && Date.now() < end) await sleep(10);
  assert.equal(tab.open.size, count);
}

async function shows(tab, ...lines) {
  for (const line of lines) await tab.getByText(line, { exact: true }).waitFor();
}

const categories = [{ name: "stalls", price: 100, seats: 10 }];
const announce = (id) => server.send(`event/${id}/announce`, { title: id, categories });
const reserve = (id) => server.send(`event/${id}/reserve`, { category: "stalls", count: 1 });
const showsFree = (tab, free) => shows(tab, `entity ${free}`, `rows ${free}`, `groups ${free}`);

const watchThree = (tab, event) =>
  tab.evaluate((event) => {
    const [view, where] = [quokka.views.category, { event }];
    show("entity", quokka.event(event).watch(), (found) => found?.state.categories.stalls.free);
    show("rows", view.watch({ where }), ([row]) => row?.free);
    show("groups", view.watchGroups({ where, sum: ["free"] }), ([group]) => group?.sum.free);
  }, event);

/** A headless browser treats every tab as visible. */
const setVisibility = (tab, value) =>
  tab.evaluate((value) => {
    Object.defineProperty(document, "visibilityState", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, value);

test("six tabs with three live queries each all update, with one connection each", async (t) => {
  await announce("jazz");
  const profile = await newProfile(t);
  const tabs = await Promise.all(Array.from({ length: 6 }, () => openTab(profile)));
  await Promise.all(tabs.map((tab) => watchThree(tab, "jazz")));
  for (const tab of tabs) await showsFree(tab, 10);
  await reserve("jazz");
  for (const tab of tabs) await showsFree(tab, 9);
  for (const tab of tabs) assert.deepEqual([tab.sent, tab.open.size], [[3], 1]);

  // No connection is free, so this works only if the old request ends first.
  await tabs[0].evaluate(() => {
    show("row", quokka.views.category.watchDocument("none"), String);
    show("invalid", quokka.views.category.watch({ where: { unknown: 1 } }), String);
  });
  await shows(tabs[0], "row null", "invalid Refused invalid-query");
  await reserve("jazz");
  for (const tab of tabs) await showsFree(tab, 8);
  assert.deepEqual(tabs[0].sent, [3, 5]);
  await hasOpen(tabs[0], 1);
});

test("a hidden page releases its connection, and catches up when it is visible", async (t) => {
  await announce("folk");
  const tab = await openTab(await newProfile(t));
  await watchThree(tab, "folk");
  await showsFree(tab, 10);
  await setVisibility(tab, "hidden");
  await hasOpen(tab, 0);
  await tab.evaluate(() => {
    // A page that is served over HTTP from another machine does not have it.
    delete Crypto.prototype.randomUUID;
    return quokka.event("folk").reserve({ category: "stalls", count: 1 });
  });
  await setVisibility(tab, "visible");
  await showsFree(tab, 9);
  assert.deepEqual(tab.sent, [3, 3]);
});

test("a request has at most 100 paths, and closing all watches ends it", async (t) => {
  const tab = await openTab(await newProfile(t));
  await tab.evaluate(() => {
    for (let n = 0; n <= 100; n++) show(n, quokka.event(`e${n}`).watch(), (it) => it?.version ?? 0);
  });
  await shows(tab, "0 0", "99 0", "100 0");
  await announce("e100");
  await shows(tab, "100 1");
  assert.deepEqual(tab.sent, [100, 1]);
  await tab.evaluate(() => watches[0].close());
  await shows(tab, "0 closed");
  await hasOpen(tab, 1);
  await tab.evaluate(() => Object.values(watches).forEach((watch) => watch.close()));
  await shows(tab, "100 closed");
  await hasOpen(tab, 0);
});
