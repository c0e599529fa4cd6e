// Charts on one time axis.

import { bytes, date, number } from "./format.js";
import { card, table } from "./ui.js";
import { html } from "./vendor/lit-html.js";
import uPlot from "./vendor/uplot.js";
import { redraw } from "./view.js";

/** @import { View } from "./view.js" */
/** @typedef {{format: (value?: number | null) => string, lines: Record<string, (point: v1.MetricsPoint) => number | undefined>, steps?: number[], colour?: string}} Kind */
/** @typedef {(since: number, until: number) => void} OnSelect */

const HEIGHT = 170;
const MIN_POINTS = 13;
const TIME_STEPS = [1, 2, 5, 10, 15, 30, 60, 180, 360, 720, 1440, 2880, 7200, 14400, 21600].map(
  (minutes) => minutes * 60000,
);
/** @type {Record<string, number>} */
const RANGE_HOURS = { "15m": 0.25, "1h": 1, "6h": 6, "24h": 24, "7d": 168, "35d": 840 };
const CLOCK = new Intl.DateTimeFormat("en", { timeStyle: "short", hourCycle: "h23" });
const DAY = new Intl.DateTimeFormat("en", { month: "short", day: "numeric" });
const POWERS_OF_TWO = Array.from({ length: 50 }, (_, power) => 2 ** power);

/** @param {(point: v1.MetricsPoint) => v1.Measurement | undefined} of @returns {Kind["lines"]} */
const withPeak = (of) => ({ Mean: (point) => of(point)?.mean, Peak: (point) => of(point)?.max });

/** @satisfies {Record<string, Kind>} */
const KINDS = {
  Requests: { format: (it) => number(it, "/s"), lines: withPeak((it) => it.requests_per_second) },
  "Cache hits": { format: (it) => number(it, "/s"), lines: withPeak((it) => it.cache_hits_per_second) },
  Errors: { format: (it) => number(it, "/s"), lines: withPeak((it) => it.errors_per_second), colour: "bad" },
  Latency: {
    format: (it) => number(it, " ms"),
    lines: { p50: (it) => it.latency_p50_ms, p95: (it) => it.latency_p95_ms, p99: (it) => it.latency_p99_ms },
  },
  Frontends: { format: (it) => number(it), lines: { Healthy: (it) => it.frontends?.max }, steps: POWERS_OF_TWO },
  "CPU cores": { format: (it) => number(it), lines: withPeak((it) => it.cpu_cores) },
  Memory: { format: bytes, lines: withPeak((it) => it.memory_bytes), steps: POWERS_OF_TWO },
  Disk: { format: (it) => number(it, " %"), lines: { Used: (it) => it.disk_used_percent?.mean } },
};

/** Returns the range in the URL, and the links that change it. @param {View} view */
export function timeRange(view) {
  const name = Object.hasOwn(RANGE_HOURS, view.query("range")) ? view.query("range") : "15m";
  const links = Object.keys(RANGE_HOURS).map(
    (it) => html`<a href=${view.with({ range: it })} aria-current=${it === name}>${it}</a>`,
  );
  return {
    name,
    range: { since: { unix_ms: Date.now() - RANGE_HOURS[name] * 3600000 }, points: 122 },
    links: html`<nav class="segments" aria-label="Time range">${links}</nav>`,
  };
}

/** @param {View} view @param {v1.MetricsResponse} metrics @param {(keyof typeof KINDS)[]} names @param {OnSelect} [onSelect] */
export function charts(view, metrics, names, onSelect) {
  // The few points of a new service would be lost at the edge.
  const first = metrics.points.findIndex((it) => it.frontends ?? it.memory_bytes);
  if (!view.query("range")) metrics.points.splice(0, Math.min(first, metrics.points.length - MIN_POINTS));
  const cards = names.map((name) => {
    const chart = view.keep(name, () => new Chart(KINDS[name], view.left.signal, onSelect));
    chart.show(metrics);
    const toggle = () => {
      chart.isTable = !chart.isTable;
      redraw();
    };
    const content = chart.isTable ? values(name, KINDS[name], metrics, onSelect) : chart.element;
    return card(
      name,
      content,
      html`<button class="quiet" aria-pressed=${chart.isTable} @click=${toggle}>Table</button>`,
    );
  });
  return html`<div class="charts">${cards}</div>`;
}

/** @param {string} name @param {Kind} kind @param {v1.MetricsResponse} metrics @param {OnSelect} [onSelect] */
function values(name, { lines, format }, { points, step_ms }, onSelect) {
  /** @type {Record<string, (point: v1.MetricsPoint) => unknown>} */
  const columns = { Time: (it) => date(start(it)) };
  for (const [label, of] of Object.entries(lines)) columns[label] = (it) => format(of(it));
  if (onSelect)
    columns.Actions = (it) => html`<button @click=${() => onSelect(start(it), start(it) + step_ms)}>Logs</button>`;
  return html`<div class="scroll" tabindex="0" role="region" aria-label=${name}>
    ${table(points.toReversed(), columns)}
  </div>`;
}

/** @param {{at?: v1.Instant}} it */
const start = (it) => it.at?.unix_ms ?? 0;

/** @param {string} name */
const colour = (name) => getComputedStyle(document.body).getPropertyValue(`--${name}`);

class Chart {
  element = Object.assign(document.createElement("div"), { className: "chart" });
  isTable = false;
  /** @type {v1.MetricsResponse | undefined} */
  metrics;

  /** @param {Kind} kind @param {AbortSignal} signal @param {OnSelect} [onSelect] */
  constructor(kind, signal, onSelect) {
    this.kind = kind;
    const axis = {
      stroke: () => colour("muted"),
      font: `11px ${getComputedStyle(document.body).fontFamily}`,
      ticks: { show: false },
    };
    /** @param {uPlot} plot */
    const select = ({ select: { left, width }, posToVal }) => {
      if (width > 0 && this.element.contains(this.pressed))
        onSelect?.(posToVal(left, "x"), posToVal(left + width, "x") + (this.metrics?.step_ms ?? 0));
    };
    /** Charts share their selection, and only the one under the pointer reports it. @type {Node | null} */
    this.pressed = null;
    document.addEventListener("mousedown", ({ target }) => (this.pressed = target instanceof Node ? target : null), {
      signal,
    });
    /** @type {uPlot.Options} */
    const options = {
      width: 300,
      height: HEIGHT,
      ms: 1,
      cursor: { y: false, sync: { key: "time" }, drag: { x: Boolean(onSelect), setScale: false, dist: 4 } },
      scales: { y: { range: (_, _min, max) => [0, max * 1.15 || 1] } },
      axes: [
        {
          ...axis,
          size: 26,
          space: 70,
          incrs: TIME_STEPS,
          grid: { show: false },
          values: (_, times) => times.map((it) => (CLOCK.format(it) === "00:00" ? DAY : CLOCK).format(it)),
        },
        {
          ...axis,
          size: 62,
          grid: { stroke: () => colour("line"), width: 1 },
          values: (_, all) => all.map((it) => kind.format(it)),
          ...(kind.steps && { incrs: kind.steps }),
        },
      ],
      series: [
        { label: "Time", value: (_, at) => (at ? date(at) : "") },
        ...Object.keys(kind.lines).map((label, index) => this.series(label, index)),
      ],
      hooks: { drawAxes: [(plot) => this.drawMarks(plot)], setSelect: [select] },
    };
    this.plot = new uPlot(options, [[], ...Object.keys(kind.lines).map(() => [])], this.element);
    const observer = new ResizeObserver(
      ([
        {
          contentRect: { width },
        },
      ]) => width && requestAnimationFrame(() => this.plot.setSize({ width, height: HEIGHT })),
    );
    observer.observe(this.element);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.plot.redraw(), { signal });
    signal.addEventListener("abort", () => {
      observer.disconnect();
      this.plot.destroy();
    });
  }

  /** @param {string} label @param {number} index @returns {uPlot.Series} */
  series(label, index) {
    const { format, lines, colour: first = "accent" } = this.kind;
    const stroke = () => (label === "Peak" ? `${colour(first)}55` : colour([first, "violet", "warn"][index]));
    /** A value between two gaps has no line. @param {ArrayLike<number | null | undefined>} all */
    const single = (all) =>
      Array.from(all).flatMap((it, at) => (it != null && all[at - 1] == null && all[at + 1] == null ? [at] : []));
    return {
      label,
      stroke,
      width: 1.5,
      fill: index === 0 ? () => `${stroke()}14` : undefined,
      points: { show: false, filter: (plot) => single(plot.data[index + 1]) },
      value: (_, value, _series, at) =>
        format(at == null ? this.metrics?.total && lines[label](this.metrics.total) : value),
    };
  }

  /** @param {v1.MetricsResponse} metrics */
  show(metrics) {
    if (metrics === this.metrics) return;
    const { points } = (this.metrics = metrics);
    const lines = Object.values(this.kind.lines).map((of) => points.map((point) => of(point) ?? null));
    this.element.classList.toggle(
      "blank",
      lines[0].every((it) => it === null),
    );
    this.plot.setData([points.map(start), ...lines]);
    this.plot.setLegend({});
  }

  /** @param {uPlot} plot */
  drawMarks({ ctx, bbox, valToPos }) {
    ctx.save();
    for (const mark of this.metrics?.marks ?? []) {
      const x = Math.min(valToPos(start(mark), "x", true), bbox.left + bbox.width);
      const isScaling = mark.type.startsWith("scaling.");
      ctx.strokeStyle = colour(isScaling ? "muted" : "good");
      ctx.globalAlpha = 0.55;
      ctx.lineWidth = devicePixelRatio;
      ctx.setLineDash(isScaling ? [2, 4] : []);
      ctx.stroke(new Path2D(`M${x} ${bbox.top}v${bbox.height}`));
    }
    ctx.restore();
  }
}
