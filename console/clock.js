// The clock of a development server, which can be moved to make timers and retries fall due.

import { fetchReply, Problem, request } from "./api.js";
import { card, failure, fill, form, h, input, labelled, time } from "./dom.js";

/**
 * A card, or nothing if the server's clock cannot be moved.
 * @type {(offer: Offer, signal: AbortSignal) => Promise<Node | undefined>}
 */
export async function clock(offer, signal) {
  const path = "/v1/admin/clock";
  if (!offer.has(path, "post")) return;
  const [shown, errorBox] = [h("span", { role: "status" }), h("div")];
  const field = input("Duration or time", { id: "clock", required: true, value: "1day" });
  async function move() {
    const text = field.value.trim();
    const body = JSON.stringify(/^\d{4}-/.test(text) ? { now: text } : { advance: text });
    const headers = { "Content-Type": "application/json" };
    try {
      const reply = await fetchReply(path, { method: "POST", headers, body, signal });
      if (reply.status !== 200) throw new Problem(reply);
      fill(shown, time(reply.value.now));
      fill(errorBox);
    } catch (error) {
      fill(errorBox, failure(error));
    }
  }
  fill(shown, time((await request(path, {}, signal)).now));
  return card("Clock", shown, h("div.task", form("tools", move,
    labelled(field), h("button", "Move clock"),
    h("span.dim", "Such as 10m, 30days, or a time after the newest event: 2030-02-01T00:00:00Z"),
  )), errorBox);
}
