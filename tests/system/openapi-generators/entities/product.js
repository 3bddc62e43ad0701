// A type with 200 fields.
import { documents } from "quokka:documents";

const text = { type: "string" };
const properties = {
  ...Object.fromEntries(Array.from({ length: 193 }, (_, at) => [`f${at}`, text])),
  slug: text,
  title: text,
  status: text,
  price: { type: "integer", format: "int64" },
  created: text,
  tags: { type: "array", items: text },
  maker: { type: "object", properties: { city: text } },
};
const schema = { type: "object", properties };

export const commands = {
  ...documents(schema),
  edit: { request: schema, handle(state, request) { Object.assign(state, request); } },
};
export const unique = { slug: (state) => state.slug };
export const query = { columns: { status: "string", price: "integer", created: "time" } };
