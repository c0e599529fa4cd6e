// The builds of an app.

import { read } from "../api.js";
import { card, code, empty, link, noted, pager, status, table, time } from "../ui.js";

/** @type {import("../view.js").Page} */
export async function page(view) {
  const list = await read("Builds/List", { app: view.scope.app, page_size: 30, page_token: view.query("page") });
  const rows = table(
    list.builds,
    {
      Build: (it) => noted(link(`${view.base}/builds/${it.id}`, code(it.name)), it.id),
      Status: (it) => noted(status(it.status), it.queue_reason),
      Message: (it) => it.message || it.description,
      "Runs in": (it) => it.loaded_in.join(", "),
      Created: (it) => time(it.created),
    },
    empty("This app has no builds.", ["deploy", ...view.flags]),
  );
  return () => card(`Builds of ${view.scope.app}`, [rows, pager(view, list.next_page_token)]);
}
