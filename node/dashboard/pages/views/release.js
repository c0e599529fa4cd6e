// One release, and how it differs from another.

import { read } from "../api.js";
import { card, code, empty, facts, link, noted, picker, status, time } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { buildLog } from "./build.js";
import { switchTo } from "./releases.js";

/** @type {import("../view.js").Page} */
export async function page(view) {
  const { releases } = await read("Releases/List", { ...view.scope, page_size: 100 });
  const older = releases.slice(releases.findIndex((it) => it.id === view.item) + 1);
  // What a deploy would change, or else what its deploy has changed.
  const wasLive = releases.some((it) => it.id === view.item && it.activated);
  const base = wasLive
    ? older.find((it) => it.activated && it.status !== "RELEASE_STATUS_REVERTED")
    : releases.find((it) => it.active);
  const from = view.query("from") || (base ?? older[0])?.id || view.item;
  const comparison = await read("Releases/Compare", { ...view.scope, from, to: view.item });
  const release = /** @type {v1.Release} */ (comparison.to);
  const details = facts({
    Status: status(release.status),
    Description: release.description,
    Build: release.build_id && link(`${view.base}/builds/${release.build_id}`, code(release.build)),
    Created: noted(time(release.created), release.user),
    Activated: time(release.activated),
  });
  const choices = releases.map((it) => [it.id, `Since ${it.id} ${it.name}${it.active ? " (active)" : ""}`]);
  return () => [
    card(`Release ${release.id}`, details, switchTo(view, release)),
    card(
      "Changes",
      from === release.id
        ? empty("There is no earlier release to compare it with.")
        : changes(
            comparison,
            comparison.from?.build_id === release.build_id
              ? ""
              : `${comparison.from?.build || "none"} → ${release.build || "none"}`,
          ),
      picker(view, "from", "Compare with", choices, from),
    ),
    release.build_id && buildLog(view, release.build_id),
  ];
}

/** @param {v1.CompareReleasesResponse} comparison @param {string} builds empty for the same */
export function changes({ manifest_diff, ...names }, builds) {
  /** @param {string[]} list */
  const variables = (list) => (list.length ? code(list.join(", ")) : "");
  const lines = manifest_diff
    .trimEnd()
    .split("\n")
    .map((line) => html`<samp class=${{ "+": "good", "-": "bad", "@": "plain" }[line[0]] ?? ""}>${line}</samp>`);
  return [
    facts({
      Code: builds ? code(builds) : "The same build",
      "Added variables": variables(names.added_variables),
      "Changed variables": variables(names.changed_variables),
      "Removed variables": variables(names.removed_variables),
      Manifest: manifest_diff ? "Changed" : "The same",
    }),
    manifest_diff && html`<div class="diff">${lines}</div>`,
  ];
}
