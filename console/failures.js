// The Failures screen: what has failed recently on any node, overall or for one entity.

import { request, withQuery } from "./api.js";
import {
  badge, card, count, documentHref, empty, form, h, main, missingNodes, renew, repeat, search, time,
} from "./dom.js";

const PATH = "/v1/admin/failures";
/** Poll interval in milliseconds. */
const PAUSE = 5000;

/** @param {Place} place */
export async function failures({ offer, query, signal }) {
  if (!offer.has(PATH)) {
    return main("Failures", null, offer.refusal("see recent failures", "admin:failures"));
  }
  const entity = query.get("entity");
  const only = search("type/id", { id: "entity", value: entity });
  const go = () => (location.hash = withQuery("#/failures", { entity: only.value.trim() }));
  return main("Failures", form("tools", go, only), watched(signal, entity, (rows) =>
    h("div.card", rows.length ? rows : empty("No recent failures."))));
}

/**
 * A card that is shown if recent failures have touched an entity.
 * @type {(offer: Offer, signal: AbortSignal, type: Type, id: string) => Node | false}
 */
export const failuresOf = (offer, signal, type, id) => offer.has(PATH) && type.hasHistory &&
  watched(signal, `${type.name}/${id}`, (rows) => rows[0] && card("Recent failures", null, rows));

/** @type {(signal: AbortSignal, entity: string | null, draw: (rows: Node[]) => any) => Node} */
function watched(signal, entity, draw) {
  const [errorBox, found] = [h("div"), h("div")];
  repeat(PAUSE, signal, errorBox, async () => {
    const { failures, missing_nodes } = await request(PATH, { entity }, signal);
    renew(found, missingNodes(missing_nodes), draw(failures.map(row)));
  });
  return h("div", errorBox, found);
}

/** @param {any} group */
function row({ command, sender, cause, detail, failed_in, source, examples, ...seen }) {
  return h("div.failure",
    h("div.tools", h("b.code", command), badge("bad", cause),
      h("span", detail, failed_in && [" in ", h("b.code", failed_in)],
        source && [" at ", h("code", source)])),
    h("p.dim", `Sender: ${sender}. ${count(seen.count, "time")}`,
      seen.count > 1 && [" since ", time(seen.first_at)], ", last at ", time(seen.last_at)),
    examples.map((/** @type {{ message: string, entities: string[] }} */ { message, entities }) =>
      h("div.example", message && h("p.reason", message), h("p", entities.map((entity) => {
        const [type, id] = entity.split("/");
        return [h("a", { href: documentHref(type, id) }, entity), " "];
      })))));
}
