// The audit log.

import { read } from "../api.js";
import { date, flag } from "../format.js";
import { badge, card, code, command, empty, noted, pager, picker, search, table } from "../ui.js";
import { html } from "../vendor/lit-html.js";

/** @type {import("../view.js").Page} */
export async function page(view) {
  const [user, action, failed, page_token] = ["user", "action", "failed", "page"].map((name) => view.query(name));
  const list = await read("Audit/List", { user, action, only_failed: Boolean(failed), page_size: 50, page_token });
  const rows = table(
    list.records,
    {
      Time: (it) => html`<span class="time">${date(it.at?.unix_ms ?? 0)}</span>`,
      User: (it) => noted(it.user, it.address),
      Action: (it) => noted(it.action, it.detail),
      Scope: (it) => code(it.scope),
      Outcome: (it) => badge(it.outcome === "OK" ? "plain" : "bad", it.outcome),
    },
    empty(list.next_page_token ? "No record on this page matches. Older ones may." : "No record matches."),
  );
  const filters = [
    search(view, "user", "User"),
    search(view, "action", "Action"),
    picker(view, "failed", "Outcome", [
      ["", "All outcomes"],
      ["yes", "Only failures"],
    ]),
  ];
  return () => [
    card("Records", [rows, pager(view, list.next_page_token)], filters),
    command(["audit", ...flag("--user", user), ...flag("--action", action), failed && "--failed"]),
  ];
}
