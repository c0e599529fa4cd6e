// The state of the view at the current URL.

import { read } from "./api.js";

const RIGHTS_MAX_AGE_MS = 30000;

/**
 * A page reads what it needs, and returns a function that draws it. It is called again for each update.
 * @typedef {(view: View) => Promise<() => unknown>} Page
 */

/** Reads the current view again. */
export const refresh = () => document.dispatchEvent(new Event("refresh"));

/** Draws it again with the data that it has. */
export const redraw = () => document.dispatchEvent(new Event("redraw"));

/** @param {string} url */
export function navigate(url, replace = false) {
  history[replace ? "replaceState" : "pushState"](null, "", url);
  dispatchEvent(new Event("popstate"));
}

export class View {
  url = new URL(location.href);
  left = new AbortController();
  /** Something is in progress, so the view is read more often. */
  busy = false;
  /** @type {v1.WhoAmIResponse | undefined} */
  me;
  /** @type {v1.ListRightsResponse} */
  rights = { methods: [], revealing: [] };
  #rightsRead = 0;
  #kept = new Map();

  constructor() {
    const [section = "", ...rest] = this.url.pathname.split("/").filter(Boolean);
    const [app = "", environment = ""] = section === "apps" ? rest.splice(0, 2) : [];
    this.section = section === "apps" ? "" : section;
    this.scope = { app, environment };
    this.tab = app ? (rest.shift() ?? "") : "";
    /** The release or node that the URL names. */
    this.item = rest[0] ?? "";
    this.base = `/apps/${app}/${environment}`;
    this.flags = ["-a", app, "-e", environment];
  }

  async identify() {
    if (Date.now() - this.#rightsRead < RIGHTS_MAX_AGE_MS) return;
    this.me = await read("Users/WhoAmI", {});
    this.rights = await read("Users/ListRights", this.scope);
    this.#rightsRead = Date.now();
  }

  /** @param {v1.Method} method */
  can(method) {
    return this.rights.methods.includes(method.replace("/", "."));
  }

  /** @template {v1.Method} M @param {M} method @param {v1.Request<M>} request */
  async readIfPermitted(method, request) {
    return this.can(method) ? read(method, request) : undefined;
  }

  /** Creates a value once, for as long as the view is open. @template T @param {string} name @param {() => T} create @returns {T} */
  keep(name, create) {
    if (!this.#kept.has(name)) this.#kept.set(name, create());
    return this.#kept.get(name);
  }

  /** @param {string} name */
  query(name) {
    return this.url.searchParams.get(name) ?? "";
  }

  /** Returns the URL with other parameters. An empty value removes one. @param {Record<string, unknown>} changes */
  with(changes) {
    const all = Object.entries({ ...Object.fromEntries(this.url.searchParams), ...changes });
    const query = `${new URLSearchParams(all.filter(([, value]) => value).map(([name, value]) => [name, `${value}`]))}`;
    return this.url.pathname + (query && `?${query}`);
  }
}
