// A pane with the last lines of a log. It follows new lines until the user scrolls up.

import { date } from "./format.js";

const MAX_LINES = 5000;
// Only colours have an effect. Other sequences of ECMA-48 are left out.
// eslint-disable-next-line no-control-regex
const ESCAPES = /\x1b\[([\d;]*)m|\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b]*(?:\x07|\x1b\\)/;

/** @param {string} tag @param {object} properties */
const element = (tag, properties) => Object.assign(document.createElement(tag), properties);

/** @param {string} text */
function* coloured(text) {
  let className = "";
  for (const [index, part] of text.split(ESCAPES).entries()) {
    if (index % 2 === 0) yield element("span", { className, textContent: part });
    else if (part !== undefined) {
      for (const code of part.replace(/\b[34]8;(5|2;\d+;\d+);\d+/g, "0").split(";")) {
        if (/^([39][0-7]|39|0*)$/.test(code)) className = `ansi${Number(code) % 10}`;
      }
    }
  }
}

export class Output {
  pane = element("div", { className: "output", tabIndex: 0, role: "log", ariaLive: "off", ariaLabel: "Log lines" });
  isFollowing = true;
  /** @type {unknown} */
  #scroll;
  #followedTo = 0;
  /** @type {unknown} */
  error;

  /** @param {() => void} onChange */
  constructor(onChange) {
    const { pane } = this;
    pane.dataset.empty = "Loading…";
    pane.addEventListener("scroll", () => {
      const isAtEnd =
        pane.scrollHeight - pane.scrollTop - pane.clientHeight < 24 || pane.scrollTop === this.#followedTo;
      if (isAtEnd !== this.isFollowing) {
        this.isFollowing = isAtEnd;
        pane.classList.toggle("paused", !isAtEnd);
        onChange();
      }
    });
  }

  get firstTime() {
    return Number(this.pane.firstElementChild?.getAttribute("data-time"));
  }

  get isFull() {
    return this.pane.childElementCount >= MAX_LINES;
  }

  /** @param {{at?: v1.Instant, source?: string, text: string}[]} lines @param {(at: number) => string} [linkTo] */
  add(lines, linkTo) {
    const { pane } = this;
    pane.dataset.empty = "No lines.";
    for (const { at, source, text } of lines.slice(-MAX_LINES)) {
      const ms = at?.unix_ms ?? 0;
      const stamp = { className: "stamp", textContent: date(ms).replace(/, \d{4},/, "") };
      const row = pane.appendChild(element("div", { className: location.hash === `#${ms}` ? "chosen" : "" }));
      row.dataset.time = `${ms}`;
      row.append(linkTo ? element("a", { ...stamp, href: linkTo(ms), tabIndex: -1 }) : element("span", stamp));
      if (source) row.append(element("span", { className: "source", textContent: source }));
      row.appendChild(element("samp", {})).append(...coloured(text));
    }
    for (let excess = pane.childElementCount - MAX_LINES; excess > 0; excess--) pane.firstChild?.remove();
    // Scrolling needs a layout, which is too slow for each message of a flood.
    if (this.#scroll) return;
    this.#scroll = setTimeout(() => {
      this.#scroll = undefined;
      if (this.isFollowing && !location.hash) this.follow();
    }, 50);
  }

  follow() {
    this.pane.scrollTop = this.pane.scrollHeight;
    this.#followedTo = this.pane.scrollTop;
  }
}
