// The clock of `quokka dev` in the console.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, test } from "node:test";
import { newProject, serve } from "./server.mjs";
import { field, launch, openPage, press, sees } from "./visit.mjs";

const project = newProject();
writeFileSync(`${project}/entities/job.js`, `export const commands = {
  start: { creates: true, handle: (state, _, { schedule }) => schedule("run", { in: "30days" }) },
  run: { handle(state) { state.hasRun = true; } },
};`);
const [server, browser] = await Promise.all([serve(project, { command: "dev" }), launch()]);
after(() => Promise.all([browser.close(), server.stop()]));

test("moving the clock runs the timers that fall due", async () => {
  await server.send("job/a/start", null);
  const page = await openPage(browser);
  await page.goto(`${server.base}/console#/tasks?of=job`);
  await sees(page, ".task", "job/a");
  const move = async (text) => {
    await field(page, "Duration or time").fill(text);
    await press(page, "Move clock");
  };
  await move("31days");
  await sees(page, ".empty", "No tasks");
  assert.match(await server.ask("/v1/entities/job/a"), /"hasRun":true/);
  await move("2100-06-15T12:00:00Z");
  await sees(page, "[role=status]", "2100-06-1");
  const directory = process.env.TEST_SCREENSHOTS;
  await move("2001-01-01T00:00:00Z");
  await sees(page, "[role=alert]", "later than the newest event");
  if (directory) await page.screenshot({ path: `${directory}/clock.png` });
});
