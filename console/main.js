// Entry point: routes the URL to a screen, and prompts for a token if the server requires one.

import { fetchReply, signIn, signOut, token } from "./api.js";
import { documents } from "./documents.js";
import { button, failure, fill, form, h, input, labelled, main, notice } from "./dom.js";
import { failures } from "./failures.js";
import { health } from "./health.js";
import { jobs } from "./jobs.js";
import { live } from "./live.js";
import { currentOffer } from "./offer.js";
import { send } from "./send.js";
import { tasks } from "./tasks.js";
import { views } from "./views.js";

const SCREENS =
  new Map(Object.entries({ documents, send, live, views, tasks, jobs, failures, health }));

/** @type {(selector: string) => HTMLElement} */
const one = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));
const screen = one("#screen");
let leaving = new AbortController();
let isKnown = false;

/** Aborts everything that the previous screen was doing. */
function leave() {
  leaving.abort();
  leaving = new AbortController();
  return leaving.signal;
}

/**
 * Checks authentication: the server reports its version only to authenticated callers.
 * @param {AbortSignal} signal
 */
async function checkAuthentication(signal) {
  const { status, value, headers } = await fetchReply("/", { signal });
  if (status !== 200) return;
  isKnown = value.version !== undefined;
  const out = () => (signOut(), location.reload());
  const name = `${headers.get("Quokka-Handled-By")} · ${value.version}`;
  fill(one("#server"), isKnown && [h("span", name), token() && button("Sign out", out)]);
  if (!isKnown) askForToken();
}

function askForToken() {
  leave();
  isKnown = false;
  const field = input("Token", { type: "password", required: true, pattern: "\\s*[!-~]+\\s*" });
  const hint = "The token determines what you can see and do. It is stored only in this tab, " +
    "until you close the tab or sign out.";
  fill(one("#server"));
  fill(screen, main("Authentication required", null,
    token() && notice("bad", "The token is invalid, expired or revoked."),
    form("sign-in", () => (signIn(field.value.trim()), show()),
      labelled(field), h("button.primary", "Sign in"), h("p.dim", hint))));
  screen.removeAttribute("aria-busy");
  field.focus();
}

async function show() {
  const signal = leave();
  const [, path, search] = location.hash.match(/^#\/([^?]*)\??(.*)/) ?? ["", "", ""];
  const [wanted, ...parts] = path.split("/");
  const name = SCREENS.has(wanted) ? wanted : "documents";
  for (const tab of document.querySelectorAll("header nav a")) {
    tab.ariaCurrent = tab.getAttribute("href") === `#/${name}` ? "page" : null;
  }
  screen.setAttribute("aria-busy", "true");
  let content;
  try {
    if (!isKnown) await checkAuthentication(signal);
    const offer = await currentOffer(signal);
    const query = new URLSearchParams(search);
    const place = { parts: parts.map(decodeURIComponent), query, offer, signal };
    content = await SCREENS.get(name)?.(place);
  } catch (error) {
    content = main("Cannot load this page", button("Try again", show), failure(error));
  }
  if (signal.aborted) return;
  const had = screen.querySelector(":focus-visible");
  fill(screen, content);
  screen.removeAttribute("aria-busy");
  document.title = `${one("h1").textContent} · quokka`;
  scrollTo(0, 0);
  one(".side [aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
  // For keyboard users, keep the focus on the same control, or move it to the primary one.
  const next = document.getElementById(had?.id ?? "") ?? one("[data-first]") ?? one("main");
  if (had) next.focus({ preventScroll: true });
}

one("#skip").onclick = () => one("main").focus();
addEventListener("hashchange", show);
addEventListener("unknown-caller", askForToken);
addEventListener("keydown", (event) => {
  const isTyping = document.activeElement?.matches("input:not([type=range]), textarea, select");
  if (event.key !== "/" || isTyping || event.ctrlKey || event.metaKey) return;
  const search = one("[type=search]");
  if (search) event.preventDefault();
  search?.focus();
});
show();
