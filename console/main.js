// The console: leads from the address to a screen, and asks for a token where the server wants one.

import { ask, signIn, signOut, token } from "./api.js";
import { documents } from "./documents.js";
import { button, failure, fill, form, h, input, labelled, main, notice } from "./dom.js";
import { health } from "./health.js";
import { live } from "./live.js";
import { currentOffer } from "./offer.js";
import { send } from "./send.js";
import { tasks } from "./tasks.js";
import { views } from "./views.js";

const SCREENS = new Map(Object.entries({ documents, send, live, views, tasks, health }));

/** @type {(selector: string) => HTMLElement} */
const one = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));
const screen = one("#screen");
let leaving = new AbortController();
let isKnown = false;

/** Ends all that the screen before was doing. */
function leave() {
  leaving.abort();
  leaving = new AbortController();
  return leaving.signal;
}

/**
 * Only callers whom the server knows are told its version.
 * @param {AbortSignal} signal
 */
async function greet(signal) {
  const { status, value, headers } = await ask("/", { signal });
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
  const hint = "You see and do what the token allows. It is kept in this tab only, until you " +
    "close the tab or sign out.";
  fill(one("#server"));
  fill(screen, main("This server asks who you are", null,
    token() && notice("bad", "The server does not take this token, or no longer."),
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
    if (!isKnown) await greet(signal);
    const offer = await currentOffer(signal);
    const query = new URLSearchParams(search);
    const place = { parts: parts.map(decodeURIComponent), query, offer, signal };
    content = await SCREENS.get(name)?.(place);
  } catch (error) {
    content = main("That did not work", button("Try again", show), failure(error));
  }
  if (signal.aborted) return;
  const had = screen.querySelector(":focus-visible");
  fill(screen, content);
  screen.removeAttribute("aria-busy");
  document.title = `${one("h1").textContent} · quokka`;
  scrollTo(0, 0);
  one(".side [aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
  // Who uses the keyboard goes on with the same control, or at the first one that matters.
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
