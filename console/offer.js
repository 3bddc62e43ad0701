// What the server offers whoever looks. Its OpenAPI document holds exactly the requests that the
// caller is let in to, so the console knows types, commands, views and rights from that alone.

import { ask, Problem } from "./api.js";
import { h, notice } from "./dom.js";
import { member } from "./json.js";

export class Offer {
  /** @param {any} openapi */
  constructor(openapi) {
    this.openapi = openapi;
    /** @type {Map<string, Type>} */
    this.types = new Map();
    /** @type {Map<string, Record<string, any>>} The schemas of their columns. */
    this.views = new Map();
    for (const [path, { get, post }] of Object.entries(openapi.paths)) {
      const [, , kind, name, id, command] = path.split("/");
      const isOfType = kind === "entities" && name !== "{type}" && id === "{id}";
      if (isOfType) this.#addType(name, command, get, post);
      if (kind === "views" && name && !id) {
        const page = this.resolve(get.responses[200].content["application/json"].schema);
        const { key, ...columns } = this.resolve(page.properties.documents.items).properties;
        this.views.set(name, { key, ...columns });
      }
    }
  }

  /** @type {(name: string, command: string | undefined, get: any, post: any) => void} */
  #addType(name, command, get, post) {
    if (!get && !post) return;
    /** @type {Type} */
    const type = this.types.get(name) ?? {
      name,
      idMax: (get ?? post).parameters[0].schema.maxLength,
      mayRead: this.has(`/v1/entities/${name}`),
      hasHistory: this.has(`/v1/entities/${name}/{id}/events`),
      commands: [],
    };
    this.types.set(name, type);
    if (!post || !command) return;
    type.commands.push({
      name: command,
      summary: post.summary,
      schema: post.requestBody.content["application/json"].schema,
      makesId: this.has(`/v1/entities/${name}/${command}`, "post"),
      isForNew: "409" in post.responses,
      reads: post.parameters[1].$ref.endsWith("/OptionalKey"),
    });
  }

  /** @type {(path: string, method?: string) => boolean} */
  has(path, method = "get") {
    return this.openapi.paths[path]?.[method] !== undefined;
  }

  /**
   * A schema with what it refers to; one that says nothing where that is not found.
   * @type {(schema: any) => any}
   */
  resolve(schema) {
    // References may lead in a circle.
    for (let steps = 0; schema?.$ref && steps < 10; steps++) {
      const { $ref, ...beside } = schema;
      schema = { ...$ref.split("/").slice(1).reduce(member, this.openapi), ...beside };
    }
    return schema ?? {};
  }

  /**
   * The same for a type or view, of which nobody is told whether it is missing or forbidden.
   * @type {(what: string, right: string, name?: string) => HTMLElement}
   */
  lack(what, right, name) {
    const rule = `${right}:${name ?? "*"}`;
    if (!this.has("/v1/feed")) return this.refusal(what, rule);
    const none = name ? `There is no ${name} here` : "There are none here";
    if (!this.openapi.security) return notice("quiet", `${none}.`);
    const why = [`To ${what}, you need a rule such as `, h("code", rule), "."];
    return notice("quiet", `${none} that your token allows. `, why);
  }

  /**
   * Says why something is not shown.
   * @type {(what: string, rule: string) => HTMLElement}
   */
  refusal(what, rule) {
    const isOfOperators = /^(admin|metrics)/.test(rule);
    // Only the address for operators lacks the feed.
    const isElsewhere = isOfOperators ? !this.openapi.security : !this.has("/v1/feed");
    const elsewhere = `the server's other address (${isOfOperators ? "admin." : ""}listen)`;
    if (isElsewhere) return notice("quiet", `To ${what}, open the console at ${elsewhere}.`);
    const or = isOfOperators ? ", and the address admin.listen where that is set" : "";
    return notice("quiet", `You may not ${what}. `, "It takes the rule ", h("code", rule), or, ".");
  }
}

/** @type {{ tag: string, offer: Offer } | undefined} */
let known;

/**
 * Asked at each step, since modules change while the page is open.
 * @type {(signal: AbortSignal) => Promise<Offer>}
 */
export async function currentOffer(signal) {
  const headers = new Headers(known && { "If-None-Match": known.tag });
  const reply = await ask("/v1/openapi.json", { signal, headers });
  if (reply.status === 304 && known) return known.offer;
  if (reply.status !== 200) throw new Problem(reply);
  known = { tag: reply.headers.get("ETag") ?? '""', offer: new Offer(reply.value) };
  return known.offer;
}
