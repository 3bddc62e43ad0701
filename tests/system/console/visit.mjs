// A browser session. It fails if the console makes a request that is not in the user's OpenAPI
// document, or if the browser logs an error or a warning.

import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";

export const { launch } = await import(process.env.BROWSER_MODULE);

const DIRECTORY = fileURLToPath(new URL("../../../console/", import.meta.url));
/** Only a failing test waits this long. */
const TIMEOUT = 60_000;

/** Opens a page in a fresh profile. `options` are Playwright context options. */
export async function openPage(browser, options) {
  const context = await browser.newContext({ viewport: { width: 1200, height: 700 }, ...options });
  context.setDefaultTimeout(TIMEOUT);
  if (process.env.TEST_FROM_DISK) {
    await context.route(/\/console(\/|$)/, (route) => {
      const file = new URL(route.request().url()).pathname.split("/")[2] ?? "index.html";
      const headers = { "Content-Security-Policy": "default-src 'self'" };
      return route.fulfill({ path: DIRECTORY + file, headers });
    });
  }
  return context.newPage();
}

/**
 * Runs `steps` on a page. `failures` matches the failures that the test expects, as the browser
 * logs them: a response status or an error name.
 */
export async function visit(browser, base, { name, token, failures, ...options }, steps) {
  const headers = token ? { Authorization: `Bearer ${token}` } : {};
  const openapi = await (await fetch(`${base}/v1/openapi.json`, { headers })).json();
  const page = await openPage(browser, options);
  const complaints = [];
  page.on("pageerror", (error) => complaints.push(error.stack));
  page.on("console", (message) => {
    const text = message.text();
    const isWanted = text.startsWith("Failed to load resource") && failures?.test(text);
    if (["error", "warning"].includes(message.type()) && !isWanted) complaints.push(text);
  });
  page.on("request", (request) => {
    const asked = { method: request.method(), url: request.url(), headers: request.headers() };
    complaints.push(...undescribed(openapi, base, asked));
  });
  try {
    await steps(page);
    assert.deepEqual(complaints, []);
  } catch (error) {
    const shown = await page.locator("body").innerText();
    console.log(`${name}:\n${complaints.join("\n")}\nThe page shows:\n${shown.slice(0, 2000)}`);
    throw error;
  } finally {
    const directory = process.env.TEST_SCREENSHOTS;
    if (directory) await page.screenshot({ path: `${directory}/${name.replace(/\W+/g, "-")}.png` });
    await page.context().close();
  }
}

/** Lists the parts of a request that the OpenAPI document does not describe. */
export function undescribed({ paths, components }, base, { method, url, headers = {} }) {
  const { origin, pathname, searchParams } = new URL(url);
  if (process.env.TEST_FROM_DISK && pathname.startsWith("/console")) return [];
  const operation = Object.entries(paths)
    .filter(([path]) => new RegExp(`^${path.replace(/\{\w+\}/g, "[^/]+")}$`).test(pathname))
    .map(([, methods]) => methods[method.toLowerCase()])
    .find(Boolean);
  if (origin !== base || !operation) return [`not described: ${method} ${url}`];
  const known = (operation.parameters ?? [])
    .map((it) => (it.$ref ? components.parameters[it.$ref.split("/").pop()] : it))
    .map(({ name }) => name.toLowerCase());
  const ofApi = Object.keys(headers).filter((name) => /^(if-match|idempotency|quokka)/.test(name));
  // Any field of a queryable type is a filter, so its parameters cannot be enumerated.
  const isQuery = pathname.startsWith("/v1/entities/") && known.includes("order") &&
    known.includes("cursor");
  return [...(isQuery ? [] : searchParams.keys()), ...ofApi]
    .filter((name) => !known.includes(name))
    .map((name) => `not described: ${name} of ${method} ${pathname}`);
}

/** Waits for a visible element that matches the selector and contains the text. */
export const sees = (page, selector, text) =>
  page.locator(selector, { hasText: text }).first().waitFor();

/** Waits until the document screen shows this version. */
export const seesVersion = (page, version) => page.locator(`[data-shown="${version}"]`).waitFor();

export const press = (page, name) => page.getByRole("button", { name, exact: true }).click();

export const follow = (page, name) => page.getByRole("link", { name, exact: true }).click();

export const field = (page, name) => page.locator(`[aria-label="${name}"]`);
