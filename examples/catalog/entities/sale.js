// A sale, for reports such as the revenue per day.

import { documents } from "quokka:documents";

export const commands = documents({
  type: "object",
  properties: {
    sku: { type: "string", maxLength: 200 },
    amount: { type: "integer", minimum: 0, maximum: 1e12, description: "integer cents" },
    at: { type: "string", format: "date-time", pattern: "^\\d{4}-\\d\\d-\\d\\dT" },
  },
  required: ["sku", "amount", "at"],
  additionalProperties: false,
});

export const query = { indexes: [["at"]] };
