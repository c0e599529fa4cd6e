// The backups of the cluster.

import { button } from "../action.js";
import { follow, read } from "../api.js";
import { bytes, plural } from "../format.js";
import { card, code, empty, facts, failure, meter, noted, notice, notices, table, time } from "../ui.js";
import { render } from "../vendor/lit-html.js";
import { refresh } from "../view.js";

/** @type {import("../view.js").Page} */
export async function page(view) {
  const [bucket, local] = await Promise.all([read("Offsite/GetBucket", {}), read("Cluster/ListBackups", {})]);
  const now = button(view, "Offsite/RequestBackup", {
    label: "Back up now",
    title: "Back up the cluster",
    text: "This takes snapshots of all data, and uploads them with the state and the builds.",
    style: "primary",
    command: () => ["cluster", "backup", "now"],
    request: () => ({ with_snapshots: true }),
    result({ request }) {
      const box = document.createElement("div");
      watch(request, box, view.left.signal).catch((error) => render(failure(error), box));
      return box;
    },
  });
  const offsite = bucket.location
    ? facts({
        Bucket: noted(code(bucket.location.url), bucket.location.endpoint),
        "Last backup": time(bucket.last?.taken),
        Size: bytes(bucket.last?.bytes),
        "Next backup": time(bucket.next),
        "Last passed drill": time(bucket.drills?.passed),
        "Kept for": plural(bucket.keep_days, "day"),
      })
    : empty("No copy exists outside the cluster. A bucket gets the state, the builds and the data, encrypted.", [
        "cluster",
        "backup",
        "bucket",
        "s3://BUCKET",
      ]);
  const files = table(
    local.backups.toReversed(),
    {
      Taken: (it) => time(it.taken),
      Node: (it) => it.node,
      File: (it) => code(it.path),
      Size: (it) => bytes(it.bytes),
    },
    empty(
      "There are none. They have apps, releases and variables, but no databases or volumes.",
      local.schedule ? undefined : ["cluster", "backup", "schedule", "1d"],
    ),
  );
  return () => [
    notices("bad", [bucket.problem, local.failure]),
    notices("warn", bucket.notes),
    card("Off-site backups", offsite, bucket.location && now),
    card("Backups of the state on nodes", files),
  ];
}

/** @param {number} request @param {HTMLElement} box @param {AbortSignal} signal */
async function watch(request, box, signal) {
  for await (const step of follow("Offsite/WatchBackup", () => ({ request }), signal)) {
    if (step.backup) {
      const old =
        step.backup.coverage?.data.filter(
          (it) => (it.taken?.unix_ms ?? 0) < (step.snapshots_requested?.unix_ms ?? 1),
        ) ?? [];
      const faults = [
        ...step.backup.faults,
        ...old.map((it) => `The backup lacks a new snapshot of ${it.name} in ${it.app}/${it.environment}.`),
      ];
      render(faults.length ? notices("bad", faults) : notice("good", "The backup is in the bucket."), box);
      return refresh();
    }
    const text = step.awaited.length
      ? `Taking snapshots of ${step.awaited.join(", ")}`
      : `Uploaded ${bytes(step.uploaded_bytes)}`;
    render(meter(step.uploaded_bytes, step.needed_bytes, text), box);
  }
}
