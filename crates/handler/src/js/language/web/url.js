// `URL` and `URLSearchParams`. The host parses URLs, and returns an object with their components.
//
// Handlers can catch errors from this file and store them. Do not change their text or position.
(function (host) {
  "use strict";
  const { parseUrl, changeUrl, percentDecode } = host;
  const { defineProperty } = Object;
  const text = (value) => `${value}`.toWellFormed();
  const isObject = (value) => Object(value) === value;
  const need = (given, count) => {
    if (given < count) {
      throw new TypeError(`expected ${count} argument${count > 1 ? "s" : ""}, but got ${given}`);
    }
  };

  const decode = (part) => part.replaceAll("+", " ").replace(/(?:%[0-9a-f]{2})+/gi, decodeRun);
  const decodeRun = (escapes) => percentDecode(escapes);
  const escape = (found) => (found === "%20" ? "+" : `%${hex(found)}`);
  const hex = (character) => character.charCodeAt(0).toString(16).toUpperCase();
  const encode = (part) => encodeURIComponent(part).replace(/%20|[!'()~]/g, escape);
  const serialize = (pairs) => pairs.map((pair) => pair.map(encode).join("=")).join("&");
  const parseQuery = (query) => {
    const parts = (query.startsWith("?") ? query.slice(1) : query).split("&");
    return parts.filter((part) => part !== "").map((part) => {
      const at = part.indexOf("=");
      return at < 0 ? [decode(part), ""] : [decode(part.slice(0, at)), decode(part.slice(at + 1))];
    });
  };
  const toPair = (entry) => {
    const pair = isObject(entry) ? [...entry] : [];
    if (pair.length !== 2) {
      throw new TypeError("each entry must be a pair of a name and a value");
    }
    return pair.map(text);
  };

  // Gives the parameters of a URL their query, and a function to call when they change.
  let connect;

  class URLSearchParams {
    #pairs;
    #onChange;

    static {
      connect = (parameters, query, onChange) => {
        parameters.#pairs = parseQuery(query);
        parameters.#onChange = onChange;
      };
    }

    constructor(init = "") {
      if (!isObject(init)) {
        this.#pairs = parseQuery(text(init));
      } else if (init[Symbol.iterator] != null) {
        this.#pairs = [...init].map(toPair);
      } else {
        // Two keys can be equal once their lone surrogates are replaced.
        this.#pairs = [...new Map(Object.entries(init).map(toPair))];
      }
    }

    #replace(pairs) {
      this.#onChange?.(serialize(pairs));
      this.#pairs = pairs;
    }

    #matching(name, value) {
      const [wanted, wantedValue] = [text(name), value === undefined ? value : text(value)];
      return (pair) => pair[0] === wanted && (value === undefined || pair[1] === wantedValue);
    }

    get size() {
      return this.#pairs.length;
    }

    append(name, value) {
      need(arguments.length, 2);
      const pair = [text(name), text(value)];
      if (this.#onChange === undefined) {
        this.#pairs.push(pair);
      } else {
        this.#replace([...this.#pairs, pair]);
      }
    }

    delete(name, value = undefined) {
      need(arguments.length, 1);
      const matches = this.#matching(name, value);
      this.#replace(this.#pairs.filter((pair) => !matches(pair)));
    }

    get(name) {
      need(arguments.length, 1);
      return this.#pairs.find(this.#matching(name))?.[1] ?? null;
    }

    getAll(name) {
      need(arguments.length, 1);
      return this.#pairs.filter(this.#matching(name)).map((pair) => pair[1]);
    }

    has(name, value = undefined) {
      need(arguments.length, 1);
      return this.#pairs.some(this.#matching(name, value));
    }

    set(name, value) {
      need(arguments.length, 2);
      const pair = [text(name), text(value)];
      const matches = this.#matching(pair[0]);
      const first = this.#pairs.findIndex(matches);
      const others = this.#pairs.filter((other) => !matches(other));
      others.splice(first < 0 ? others.length : first, 0, pair);
      this.#replace(others);
    }

    sort() {
      this.#replace(this.#pairs.toSorted(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0)));
    }

    // Reads the list at each step, because the standard lets a loop change it.
    *entries() {
      for (let at = 0; at < this.#pairs.length; at += 1) {
        yield [...this.#pairs[at]];
      }
    }

    *keys() {
      for (let at = 0; at < this.#pairs.length; at += 1) {
        yield this.#pairs[at][0];
      }
    }

    *values() {
      for (let at = 0; at < this.#pairs.length; at += 1) {
        yield this.#pairs[at][1];
      }
    }

    forEach(callback, receiver = undefined) {
      if (typeof callback !== "function") {
        throw new TypeError("forEach takes a function");
      }
      for (let at = 0; at < this.#pairs.length; at += 1) {
        const [name, value] = this.#pairs[at];
        Reflect.apply(callback, receiver, [value, name, this]);
      }
    }

    toString() {
      return serialize(this.#pairs);
    }
  }

  const COMPONENTS =
    "href origin protocol username password host hostname port pathname search hash";
  const parse = (url, base) => parseUrl(text(url), base === undefined ? base : text(base));
  const valid = (components) => {
    if (components === undefined) {
      throw new TypeError("Invalid URL");
    }
    return components;
  };

  class URL {
    #components;
    #parameters;

    constructor(url, base = undefined) {
      need(arguments.length, 1);
      this.#components = valid(parse(url, base));
    }

    static canParse(url, base = undefined) {
      need(arguments.length, 1);
      return parse(url, base) !== undefined;
    }

    static parse(url, base = undefined) {
      need(arguments.length, 1);
      const components = parse(url, base);
      return components === undefined ? null : new URL(components.href);
    }

    #change(name, value) {
      const changed =
        name === "href" ? parse(value) : changeUrl(this.#components.href, name, value);
      this.#components = valid(changed);
    }

    #connect() {
      connect(this.#parameters, this.#components.search, (query) => this.#change("search", query));
    }

    static {
      for (const name of COMPONENTS.split(" ")) {
        const { get, set } = {
          get() {
            return this.#components[name];
          },
          set(value) {
            this.#change(name, text(value));
            if (this.#parameters !== undefined && (name === "href" || name === "search")) {
              this.#connect();
            }
          },
        };
        const accessors = name === "origin" ? { get } : { get, set };
        defineProperty(this.prototype, name, { ...accessors, enumerable: true });
      }
    }

    get searchParams() {
      if (this.#parameters === undefined) {
        this.#parameters = new URLSearchParams();
        this.#connect();
      }
      return this.#parameters;
    }

    toString() {
      return this.#components.href;
    }

    toJSON() {
      return this.#components.href;
    }
  }

  const { prototype } = URLSearchParams;
  defineProperty(prototype, Symbol.iterator, { value: prototype.entries });
  defineProperty(prototype, Symbol.toStringTag, { value: "URLSearchParams" });
  defineProperty(URL.prototype, Symbol.toStringTag, { value: "URL" });
  return { URL, URLSearchParams };
});
