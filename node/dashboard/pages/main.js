// Shows the view of the current URL, and keeps it up to date.

import { ApiError, connection, follow, isOutage, read } from "./api.js";
import { route } from "./routes.js";
import { shell } from "./shell.js";
import { failure } from "./ui.js";
import { render } from "./vendor/lit-html.js";
import { View, navigate, refresh } from "./view.js";
import { redeemLink, signInPage } from "./views/sign-in.js";

/** Events cause an update too, so this is only for what has none, such as traffic. */
const IDLE_INTERVAL_MS = 15000;
const MIN_INTERVAL_MS = 1000;

const root = document.body.appendChild(document.createElement("div"));
const isTerminal = () => location.pathname.endsWith("/terminal");
const hasTerminalPolicy = isTerminal();
/** @type {View | undefined} */
let current;

async function open() {
  current?.left.abort();
  if (isTerminal() !== hasTerminalPolicy) return location.reload();
  const prompt = await redeemLink();
  if (prompt) return void render(prompt, root);
  const isNewPage = current && current.url.pathname !== location.pathname;
  const view = (current = new View());
  const { signal } = view.left;
  const { title, load } = route(view);
  document.title = [view.item, title, view.scope.environment && view.base.slice(6), "fleet"]
    .filter(Boolean)
    .join(" · ");
  /** @type {(() => unknown) | undefined} */
  let draw;
  let offline = false;
  const paint = () => draw && render(shell(view, title, draw(), offline), root);
  document.addEventListener("redraw", paint, { signal });
  root.ariaBusy = "true";

  await repeat(view, async () => {
    const isFirst = !draw;
    try {
      const [page] = await Promise.all([load(), view.identify()]);
      draw = await page(view);
      offline = false;
      view.keep("events", () => watch(view).catch(refresh));
    } catch (error) {
      if (!(error instanceof ApiError)) reportError(error);
      else if (error.code === "UNAUTHENTICATED" && !signal.aborted) return signOut(view);
      view.busy = offline = isOutage(error);
      if (offline) document.dispatchEvent(new Event("outage"));
      if (!offline || !draw) draw = () => failure(error);
    }
    if (signal.aborted) return;
    paint();
    root.ariaBusy = null;
    if (isFirst && isNewPage) {
      root.querySelector("h1")?.focus();
      scrollTo(0, 0);
    }
  });
}

/** Updates the view when it is due, and not while its tab is hidden. @param {View} view @param {() => Promise<unknown>} update */
async function repeat(view, update) {
  const { signal } = view.left;
  let isRequested = false;
  for (const name of ["refresh", "visibilitychange"])
    document.addEventListener(name, () => (isRequested = true), { signal });
  while (!signal.aborted) {
    isRequested = view.busy = false;
    await update();
    const updated = performance.now();
    const interval = () => (isRequested || view.busy || connection.stale ? MIN_INTERVAL_MS : IDLE_INTERVAL_MS);
    while (!signal.aborted && (document.hidden || performance.now() - updated < interval())) {
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }
}

/** The stream also ends as soon as the user loses access. @param {View} view */
async function watch(view) {
  let after_index = (await read("Events/List", { page_size: 1 })).log_index;
  for await (const event of follow("Events/Watch", () => ({ filter: view.scope, after_index }), view.left.signal)) {
    after_index = event.log_index;
    // A large cluster has such events all the time.
    if (view.scope.app || !["frontend", "scaling"].includes(event.kind)) refresh();
  }
}

/** @param {View} view */
async function signOut(view) {
  view.left.abort();
  document.dispatchEvent(new Event("signed-out"));
  render(await signInPage(view.me && "Your session has ended."), root);
  root.ariaBusy = null;
}

document.addEventListener("click", (event) => {
  const link = event.target instanceof Element ? event.target.closest("a") : null;
  const isPlain = !(event.ctrlKey || event.metaKey || event.shiftKey || event.altKey);
  if (link && isPlain && link.origin === location.origin && !link.target) {
    event.preventDefault();
    navigate(link.href);
  }
});
addEventListener("popstate", open);
void open();
