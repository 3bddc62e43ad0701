// Send: a form for each command. Its command id stays until a new one is asked for, also over a
// reload, so that nothing happens twice by a second click.

import { ask, path, Problem, token } from "./api.js";
import { changes } from "./changes.js";
import {
  button, card, copier, documentHref, empty, explained, fill, form, h, input, link, main, notice,
  side,
} from "./dom.js";
import { fieldsOf, jsonArea, readJson, row } from "./form.js";
import { Exact, stringify } from "./json.js";
import { headersOf, pathOf, SNIPPETS } from "./snippets.js";
import { tree } from "./tree.js";

/** Milliseconds; longer than a server lets a command wait, unless it is told otherwise. */
const PATIENCE = 30_000;
const UNKNOWN = "Nobody knows whether it happened";
const AGAIN = "Send it again: with the same command id it happens at most once.";
const ABANDON = "The command may have happened. With a new id, it can happen a second time.";

const newId = () => "console-" + [...crypto.getRandomValues(new Uint8Array(8))]
  .map((byte) => byte.toString(16).padStart(2, "0")).join("");

/** What stands in the form of one command. */
class Draft {
  entity = "";
  /** JSON, or nothing. */
  request = "";
  ifVersion = "";
  id = newId();
  isJson = false;
  /** Whether a try may have happened that got no answer. */
  isInDoubt = false;

  /**
   * @param {string} type
   * @param {string} command
   */
  constructor(type, command) {
    this.type = type;
    this.command = command;
    this.key = `quokka.draft.${type}.${command}`;
    Object.assign(this, JSON.parse(sessionStorage.getItem(this.key) ?? "{}"));
  }

  save() {
    try {
      sessionStorage.setItem(this.key, JSON.stringify(this));
    } catch {
      // There is no room for the request. The id must not be lost with it.
      sessionStorage.setItem(this.key, JSON.stringify({ ...this, request: "(not kept)" }));
    }
  }

  /** @returns {Sent} */
  sent() {
    const request = readJson(this.request);
    return {
      entity_type: this.type, entity_id: this.entity, command: this.command, command_id: this.id,
      ...(request !== undefined && { request }),
      ...(/^\d+$/.test(this.ifVersion) && { if_version: new Exact(this.ifVersion) }),
    };
  }
}

/** @param {Place} place */
export async function send(place) {
  const { offer, parts } = place;
  const types = [...offer.types.values()].filter((type) => type.commands.length);
  const type = parts[0] ? offer.types.get(parts[0]) : types[0];
  const command = type?.commands.find(({ name }) => !parts[1] || name === parts[1]);
  const links = types.map(({ name, commands }) => [h("h3", name), commands.map((it) =>
    link(path`#/send/${name}/${it.name}`, it === command, it.name))]);
  const content = type && command
    ? sender(place, type, command)
    : main("Send", null, offer.lack("send commands", "command", parts.join(".") || undefined));
  return [links.length > 0 && side("Commands", links), content];
}

/** @type {(place: Place, type: Type, command: Command) => HTMLElement} */
function sender({ offer, query, signal }, type, command) {
  const draft = new Draft(type.name, command.name);
  if (!draft.isInDoubt) draft.entity = query.get("id") ?? draft.entity;
  const entity = input("entity id", {
    value: draft.entity, required: !command.makesId, pattern: "[\\w\\-]+", maxlength: type.idMax,
    title: "Letters, digits, _ and -", "data-first": true,
  });
  const id = input("command id", { value: draft.id, required: true, pattern: "[!-~]{1,256}" });
  const ifVersion = input("if version", { value: draft.ifVersion, pattern: "0|[1-9]\\d*" });
  const [code, outcome] = [codeCard(draft), h("div.outcome", { "aria-live": "polite" })];
  const fields = h("fieldset",
    row("entity id", entity, command.makesId && "left empty, the server makes one"),
    requestEditor(offer, command, draft),
    row("if version", ifVersion, "optional", "only while the entity is at this version"));
  const submit = h("button.primary");
  let isSending = false;
  function update() {
    Object.assign(draft, { entity: entity.value, id: id.value, ifVersion: ifVersion.value });
    draft.save();
    // What is sent again has to be the same.
    fields.disabled = id.readOnly = draft.isInDoubt && !isSending;
    submit.textContent = fields.disabled ? "Send the same again" : "Send";
    code.draw();
  }
  const renewId = () => {
    if (isSending || (draft.isInDoubt && !confirm(ABANDON))) return;
    [id.value, draft.isInDoubt] = [newId(), false];
    fill(outcome);
    update();
  };
  async function go() {
    if (isSending) return;
    const [sent, wasInDoubt, had] = [draft.sent(), draft.isInDoubt, document.activeElement];
    // Noted before: the page may be gone when the answer comes.
    [isSending, draft.isInDoubt] = [true, !command.reads];
    update();
    fields.disabled = id.readOnly = true;
    fill(outcome, notice("quiet", "Sending…"));
    const options = { method: "POST", headers: headersOf(sent), body: draft.request.trim() };
    const reply = await ask(pathOf(sent), { ...options, signal: AbortSignal.timeout(PATIENCE) })
      .catch(() => undefined);
    // Whoever comes back to the form finds it in doubt, and gets the answer by sending again.
    if (signal.aborted) return;
    const { isInDoubt, said } = judge(reply, wasInDoubt, command);
    [isSending, draft.isInDoubt] = [false, isInDoubt];
    update();
    fill(outcome, said, reply && leads(reply, type));
    (isInDoubt || !(had instanceof HTMLElement) ? submit : had).focus({ preventScroll: true });
    outcome.scrollIntoView({ block: "nearest" });
  }
  if (draft.isInDoubt) fill(outcome, notice("warn", UNKNOWN, h("p", AGAIN)));
  update();
  const filled = form("card.sending", go, fields,
    row("command id", h("div.item", id, button("A new one", renewId)),
      command.reads ? "this command only reads" : "an entity handles each id once"),
    row("", h("div", submit)));
  filled.oninput = update;
  const title = [h("span.dim", type.name, " / "), command.name];
  return main(title, h("span.dim", command.summary.replaceAll("`", "")),
    h("div.columns", filled, h("div", outcome, code.node)));
}

/**
 * Fields or JSON, which keep `draft.request` as it is to be sent.
 * @type {(offer: Offer, command: Command, draft: Draft) => HTMLElement}
 */
function requestEditor(offer, command, draft) {
  const [content, note] = [h("div"), h("small")];
  const hasFields = fieldsOf(offer, command.schema, undefined) !== undefined;
  const toggle = button("", () => {
    show(!draft.isJson);
    content.dispatchEvent(new Event("input", { bubbles: true }));
  });
  /** @type {(wantsJson: boolean) => void} */
  function show(wantsJson) {
    const value = draft.request.trim() ? readJson(draft.request) : {};
    const fields = wantsJson ? undefined : fieldsOf(offer, command.schema, value);
    const holdsAll = fields && value !== undefined &&
      changes(value, readJson(stringify(fields.read()))).every((it) => it.before === undefined);
    draft.isJson = !holdsAll;
    toggle.textContent = draft.isJson ? "As fields" : "As JSON";
    note.textContent = fields && !holdsAll ? "The fields cannot hold this." : "";
    if (holdsAll) {
      fill(content, fields.node.children.length ? fields.node : empty("It needs nothing."));
      content.oninput = () => (draft.request = stringify(fields.read(), ""));
    } else {
      const area = jsonArea("request", draft.request, { rows: 10 });
      fill(content, area);
      content.oninput = () => (draft.request = area.value);
    }
    content.oninput();
  }
  show(draft.isJson);
  return h("div.request", h("div.bar", h("h2", "Request"), note, hasFields && toggle), content);
}

/**
 * Says whether a command happened, as docs/reference/http.md has it.
 * @type {(reply: Reply | undefined, wasInDoubt: boolean, command: Command) => Verdict}
 */
function judge(reply, wasInDoubt, { reads }) {
  const body = reply?.value;
  const isRejected = body?.code === "rejected";
  if (reply && (isRejected || (reply.status === 200 && body?.entity_id))) {
    const answer = tree(isRejected ? body.rejection : body.response);
    const at = reads ? "" : `, as version ${body.version}`;
    const was = isRejected ? "rejected" : "done";
    let said = notice(isRejected ? "bad" : "good", (isRejected ? "Rejected" : "Done") + at, answer);
    if (reply.headers.has("Idempotency-Mismatch")) {
      const why = `This id was used for something else, which was ${was}${at}. Take a new one.`;
      said = notice("warn", "It did not happen", h("p", why));
    } else if (reply.headers.has("Idempotency-Replayed")) {
      const why = "It was not run again: this is its first answer. To run it anew, take a new id.";
      said = notice("quiet", `Already ${was}${at}`, h("p", why), answer);
    }
    return { isInDoubt: false, said };
  }
  // A proxy's error tells nothing of what the server did.
  const isOurs = reply && body?.type === `/problems/${body?.code}`;
  const why = reply ? explained(new Problem(reply)) : h("p", "No answer came.");
  if (reads) return { isInDoubt: false, said: notice("bad", "That did not work", why) };
  if (!isOurs || body.code === "outcome-unknown") {
    return { isInDoubt: true, said: notice("warn", UNKNOWN, why, h("p", AGAIN)) };
  }
  if (wasInDoubt && body.code !== "command-id-reused") {
    const title = "This try did nothing, but an earlier one may have happened";
    return { isInDoubt: true, said: notice("warn", title, why, h("p", AGAIN)) };
  }
  const advice = reply.headers.has("Retry-After") && h("p", AGAIN);
  return { isInDoubt: false, said: notice("bad", "It did not happen", why, advice) };
}

/** @type {(reply: Reply, type: Type) => any} */
function leads({ value }, { name, mayRead, hasHistory }) {
  if (!value?.version || !value.entity_id || !(mayRead || hasHistory)) return;
  const href = documentHref(name, value.entity_id, value.version);
  return h("p", h("a", { href }, `Open ${name}/${value.entity_id} at version ${value.version}`));
}

let language = "curl";

/** @param {Draft} draft */
function codeCard(draft) {
  const text = h("pre", { tabindex: 0 });
  const tabs = Object.keys(SNIPPETS).map((name) => button(name, () => ((language = name), draw())));
  function draw() {
    for (const tab of tabs) tab.ariaPressed = String(tab.textContent === language);
    text.textContent = draft.entity || language === "curl"
      ? SNIPPETS[language](draft.sent(), token() !== null)
      : "Clients need the id of the entity.";
  }
  const tools = [h("div.tabs", tabs), copier(() => text.textContent)];
  return { node: card("As code", tools, text), draw };
}
