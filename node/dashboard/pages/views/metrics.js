// The history of one service.

import { read } from "../api.js";
import { charts, timeRange } from "../charts.js";
import { date, iso } from "../format.js";
import { card, command, empty, picker } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { navigate } from "../view.js";

/** @type {import("../view.js").Page} */
export async function page(view) {
  const { name, range, links } = timeRange(view);
  // The default is the busiest service, which must not change while the user looks at it.
  const shown = view.keep("shown", () => ({ service: view.query("service") }));
  const metrics = await read("Metrics/GetService", { ...view.scope, ...shown, range });
  shown.service = metrics.name;
  if (!metrics.name) return () => card("Metrics", empty("No service ran in this time."), links);
  /** @type {import("../charts.js").OnSelect | undefined} */
  const openLogs = view.can("Logs/ReadLogs")
    ? (since, until) =>
        navigate(`${view.base}/logs?target=${metrics.name}&since=${iso(since)}&until=${iso(until + 999)}`)
    : undefined;
  const marks = metrics.marks.toReversed().map(
    (it) =>
      html`<li>
        <span class="time">${date(it.at?.unix_ms ?? 0)}</span>
        <p>${it.text}</p>
      </li>`,
  );
  /** @type {"Cache hits"[]} */
  const hits = metrics.total?.cache_hits_per_second ? ["Cache hits"] : [];
  return () => [
    html`<div class="toolbar">
      ${picker(
        view,
        "service",
        "Service",
        metrics.services.map((it) => [it]),
        metrics.name,
      )}
      ${links}
      <small class="actions"
        ><span class="mark">Deploy</span
        ><span class="mark scaling">Scaling</span>${openLogs && "Drag across a chart to open its logs"}</small
      >
    </div>`,
    charts(view, metrics, ["Requests", ...hits, "Errors", "Latency", "Frontends", "CPU cores", "Memory"], openLogs),
    card(
      "Deploys and scaling",
      marks.length
        ? html`<ul class="rows">
            ${marks}
          </ul>`
        : empty("None in this time."),
      command(["metrics", metrics.name, "--since", name, ...view.flags]),
    ),
  ];
}
