// Generates docs/images/console.png: an earlier version of an event from the tickets example.

import assert from "node:assert/strict";
import { statSync } from "node:fs";
import { newProject, serve } from "./server.mjs";
import { launch, openPage, seesVersion } from "./visit.mjs";

const PATH = "docs/images/console.png";
const BYTES_MAX = 120_000;

const server = await serve(newProject());
const categories = [
  { name: "stalls", price: 2500, seats: 100 },
  { name: "balcony", price: 1500, seats: 50 },
  { name: "box", price: 9000, seats: 8 },
];
await server.send("event/jazz/announce", { title: "Jazz night", categories });
for (let order = 2; order <= 24; order++) {
  const category = order % 5 === 0 ? "box" : order % 3 === 0 ? "balcony" : "stalls";
  const [command, request] =
    order === 16
      ? ["release", { category, seats: [7, 8, 9] }]
      : ["reserve", { category, count: category === "box" ? 3 : 1 + (order % 4) }];
  await server.send(`event/jazz/${command}`, request, `order-${1040 + order}`);
}
const browser = await launch();
const page = await openPage(browser, { viewport: { width: 1200, height: 620 } });
await page.goto(`${server.base}/console#/documents/event/jazz?version=17`);
await seesVersion(page, 17);
await page.screenshot({ path: PATH });
await browser.close();
await server.stop();
assert.ok(statSync(PATH).size < BYTES_MAX);
console.log(`${PATH} has ${statSync(PATH).size} bytes`);
