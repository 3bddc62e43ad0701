// Failures, jobs and the figures of handlers in the console.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, test } from "node:test";
import { newProject, serve } from "./server.mjs";
import { field, follow, launch, press, sees, visit } from "./visit.mjs";

const project = newProject();
writeFileSync(`${project}/entities/part.js`, `export const commands = {
  make: { creates: true, handle: (state, _, { schedule }) => schedule("break", { in: "1day" }) },
  break: { handle() { throw new Error("<b>broken</b>"); } },
  spin: { handle(state) { for (let i = 0; i < 3e6; i++) state.n = i; } },
  ask: { creates: "if-missing", uses: ["part.break", "part.spin"],
    handle: (state, { run }, context) => context.run("part", "p1", run) },
};`);
const [server, browser] = await Promise.all([serve(project), launch()]);
after(() => Promise.all([browser.close(), server.stop()]));
for (let n = 0; n < 300; n++) await server.send(`part/p${n}/make`, null);

const onPage = (name, steps) => test(name, () =>
  visit(browser, server.base, { name, failures: /404/ }, (page) =>
    steps(page, (place) => page.goto(`${server.base}/console#/${place}`))));
const post = (path, body) => server.ask(path,
  { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });

onPage("a failure is shown for every entity that it touched", async (page, open) => {
  await assert.rejects(server.send("part/caller/ask", { run: "break" }));
  await open("failures");
  await sees(page, ".failure", /part\.ask.*in part\.break at part\.js:3.*<b>broken<\/b>/);
  await field(page, "type/id").fill("part/p2");
  await page.keyboard.press("Enter");
  await sees(page, ".empty", "No recent failures");
  await open("documents/part/caller");
  await follow(page, "part/p1");
  await sees(page, ".entity .failure", "part/caller");
});

onPage("failing tasks can be listed alone", async (page, open) => {
  await post("/v1/entities/part/p7/tasks/break/run");
  await open("tasks/failing");
  await sees(page, ".task:only-child", /failing.*part\/p7.*broken/);
});

onPage("health charts the load, and names a slow callee", async (page, open) => {
  await server.send("part/caller/ask", { run: "spin" });
  await open("health");
  await sees(page, "tbody tr:first-child", /^part\.spin10000.*s––$/);
  for (const series of ["commands", "failed", "p99_seconds"]) {
    await page.locator(`path.${series}[d*="v-100"]`).waitFor({ state: "attached" });
  }
});

onPage("jobs show their progress, and can be cancelled", async (page, open) => {
  await post("/v1/admin/jobs/bad", { type: "part", run: "break", where: { entity_id: "p3" } });
  await open("jobs");
  await sees(page, ".task", /bad.*finished.*0 accepted, 0 rejected, 1 failed.*First failed: p3/);
  await post("/v1/admin/jobs/slow", { type: "part", run: "spin" });
  page.once("dialog", (dialog) => dialog.accept());
  await press(page, "Cancel");
  await sees(page, ".task", /slow.*cancelled/);
});
