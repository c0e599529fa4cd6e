// An ingress sends a visitor here, who returns to the app with a token.

import { read } from "../api.js";
import { empty } from "../ui.js";

/** @type {import("../view.js").Page} */
export async function page(view) {
  // Only once, or each update would interrupt the request that waits for the app to wake up.
  const visit = view.keep("visit", () => ({ isDone: false }));
  if (!visit.isDone)
    location.replace((await read("Previews/Visit", { ...view.scope, url: view.query("url") })).url + location.hash);
  visit.isDone = true;
  return () => empty(`Opening ${view.scope.environment}. If it sleeps, this takes a moment.`);
}
