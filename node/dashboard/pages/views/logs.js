// The output of frontends and jobs. The nodes search it.

import { follow, read } from "../api.js";
import { date, flag, iso } from "../format.js";
import { Output } from "../output.js";
import { badge, command, failure, link, notice, notices, picker, search } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { navigate, redraw } from "../view.js";

const TAIL = 200;
const CONTEXT_MS = 5000;

/** @type {import("../view.js").Page} */
export async function page(view) {
  const { services } = await read("Services/List", view.scope);
  const [target, text, mode] = ["target", "search", "mode"].map((name) => view.query(name));
  const [since, until] = ["since", "until"].map((name) =>
    view.query(name) ? { unix_ms: Date.parse(view.query(name)) } : undefined,
  );
  if ([since, until].some((it) => it && !(it.unix_ms >= 0))) return () => failure("The address has an invalid time.");
  const grep = text && mode !== "regex" ? `(?i)${text.replace(/[\\.+*?()|[\]{}^$]/g, "\\$&")}` : text;
  const tail = Number(view.query("tail")) || TAIL;
  const output = view.keep("output", () => new Output(redraw));
  const state = view.keep("state", () => ({ missing: [""], resume_token: "", count: 0 }));

  /** @param {number} at */
  const linkTo = (at) =>
    `${view.with({ search: "", since: iso(at - CONTEXT_MS), until: iso(at + CONTEXT_MS), tail: 5000 })}#${at}`;
  function showChosen() {
    const end = Number(view.url.hash.slice(1)) + 1;
    if (end > 1 && output.firstTime >= end)
      navigate(view.with({ until: new Date(end).toISOString() }) + view.url.hash, true);
    else output.pane.querySelector(".chosen")?.scrollIntoView({ block: "center" });
  }
  view.keep("stream", async () => {
    const request = () => ({
      ...view.scope,
      target,
      grep,
      since,
      until,
      tail,
      follow: !until,
      resume_token: state.resume_token,
    });
    try {
      for await (const { lines, missing, resume_token, complete } of follow(
        "Logs/ReadLogs",
        request,
        view.left.signal,
      )) {
        Object.assign(state, {
          missing,
          resume_token,
          count: state.count + lines.length,
        });
        output.add(
          lines.map((it) => ({ ...it, source: it.frontend || it.source })),
          linkTo,
        );
        redraw();
        if (complete) return showChosen();
      }
    } catch (error) {
      output.error = error;
      redraw();
    }
  });

  const targets = [...new Set(["", ...services.map((it) => it.name), target])].map((it) => [it, it || "All services"]);
  const words = [
    "logs",
    target,
    ...flag("--grep", grep),
    ...flag("--since", view.query("since")),
    ...flag("--until", view.query("until")),
    until ? "" : "-f",
    ...view.flags,
  ];
  // A page ends with the first millisecond of the next one, unless that alone fills it.
  const isBurst = () => state.count >= tail && output.firstTime + 1 === until?.unix_ms;
  const earlier = () => view.with({ until: new Date(output.firstTime + Number(!isBurst())).toISOString(), tail: 5000 });
  const live = () =>
    output.isFollowing ? badge("good", "Live") : html`<button @click=${() => output.follow()}>Follow again</button>`;
  return () => [
    html`<div class="toolbar">
      ${picker(view, "target", "Service", targets)} ${search(view, "search", "Search the logs")}
      ${picker(view, "mode", "Kind of search", [
        ["", "Text"],
        ["regex", "Regular expression"],
      ])}
      <div class="actions">
        ${state.count >= tail ? link(earlier(), "Earlier lines") : ""} ${until || output.error ? "" : live()}
      </div>
    </div>`,
    until
      ? notice(
          "plain",
          `${since ? `From ${date(since.unix_ms)} to` : "Until"} ${date(until.unix_ms)}`,
          link(view.with({ since: "", until: "", tail: "" }), "Show live lines"),
        )
      : "",
    notices(
      "warn",
      state.missing.map((it) => it && `Lines are missing: ${it}`),
    ),
    isBurst() ? notice("warn", "More lines have the same time than fit here. The command below prints all.") : "",
    output.error ? failure(output.error) : html`<div class="card tall">${output.pane}</div>`,
    command(words),
  ];
}
