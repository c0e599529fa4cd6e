// The header and the navigation around every view.

import { connection } from "./api.js";
import { SECTIONS, TABS } from "./routes.js";
import { notice } from "./ui.js";
import { html } from "./vendor/lit-html.js";

/** @import { Route } from "./routes.js" */
/** @import { View } from "./view.js" */

/** @param {View} view @param {string} title @param {unknown} content @param {boolean} offline */
export function shell(view, title, content, offline) {
  const { app, environment } = view.scope;
  const heading = environment
    ? html`<a href="/apps/${app}">${app}</a> <span class="muted">/</span> ${environment}`
    : app || view.item || title;
  const warning = offline
    ? "The cluster does not respond. This page shows the last data, and reconnects by itself."
    : connection.stale &&
      "The cluster has no leader. Apps keep running, but nothing can be changed, and this data may be outdated.";
  return html`
    <header class="top">
      <button class="skip" @click=${() => document.querySelector("h1")?.focus()}>Skip to the content</button>
      <a class="brand" href="/"><img src="/pages/icon.svg" alt="" width="24" height="24" />fleet</a>
      <nav aria-label="Cluster">${links(view, SECTIONS, "", view.section)}</nav>
      ${view.me && html`<a class="account" href="/account" title="Account">${view.me.user}</a>`}
    </header>
    <main>
      <h1 tabindex="-1">${heading}</h1>
      ${environment && html`<nav class="tabs" aria-label="Environment">${links(view, TABS, view.base, view.tab)}</nav>`}
      ${warning ? html`<div role="alert">${notice("warn", warning)}</div>` : ""} ${content}
    </main>
  `;
}

/** @param {View} view @param {Route[]} routes @param {string} base @param {string} current */
const links = (view, routes, base, current) =>
  routes
    .filter(({ method }) => method && view.can(method))
    .map(({ path, title }) => html`<a href="${base}/${path}" aria-current=${path === current && "page"}>${title}</a>`);
