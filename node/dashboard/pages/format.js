// Values as text.

const NUMBER = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const RELATIVE = new Intl.RelativeTimeFormat("en");
const DATE = new Intl.DateTimeFormat("en", { dateStyle: "medium", timeStyle: "medium", hourCycle: "h23" });
const UNITS = /** @type {const} */ ([
  ["year", 365 * 86400],
  ["day", 86400],
  ["hour", 3600],
  ["minute", 60],
]);

/** @param {number | null | undefined} value */
export const number = (value, unit = "") => (value == null ? "–" : NUMBER.format(value) + unit);

/** @param {number | null | undefined} value */
export function bytes(value) {
  const power = value ? Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10)) : 0;
  return number(value && value / 1024 ** power, ` ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`);
}

/** @param {number} count @param {string} noun */
export const plural = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;

/** In the time zone of the browser. @param {number} ms */
export const date = (ms) => DATE.format(ms);

/** @param {number} ms */
export const iso = (ms) => new Date(ms).toISOString().replace(/\.\d+/, "");

/** @param {number} ms */
export function relative(ms) {
  const seconds = (ms - Date.now()) / 1000;
  const unit = UNITS.find(([, length]) => Math.abs(seconds) >= length);
  return unit ? RELATIVE.format(Math.round(seconds / unit[1]), unit[0]) : seconds > 5 ? "within a minute" : "just now";
}

/** Returns "running" for PROCESS_STATUS_RUNNING. @param {string} value */
export const word = (value) => value.replace(/.*_/, "").toLowerCase();

/** @param {string} text */
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** Returns a command that is safe to paste into a shell. Empty words are left out. @param {string[]} words */
export const commandLine = (words) =>
  [
    "fleet",
    ...words.filter(Boolean).map((it) => (/^[\w@%+=:,./-]+$/.test(it) ? it : `'${it.replaceAll("'", "'\\''")}'`)),
  ].join(" ");

/** @param {string} name @param {string} value */
export const flag = (name, value) => (value ? [name, value] : []);
