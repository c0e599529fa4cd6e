// Reports what has become of a change. It is done only when the cluster has reached its goal.

import { follow } from "./api.js";
import { badge } from "./ui.js";
import { html, render } from "./vendor/lit-html.js";
import { refresh } from "./view.js";

const SUCCESS_SHOWN_MS = 6000;

const area = document.body.appendChild(
  Object.assign(document.createElement("div"), { className: "outcomes", role: "status" }),
);
document.addEventListener("signed-out", () => area.replaceChildren());

/** @param {string} title @param {v1.Receipt | undefined} receipt @param {string[]} warnings @param {unknown} [refusal] */
export async function report(title, receipt, warnings, refusal) {
  const box = area.appendChild(document.createElement("div"));
  const dismissed = new AbortController();
  const notes = new Set([...warnings, ...(receipt?.notices ?? [])]);
  const dismiss = () => {
    dismissed.abort();
    box.remove();
  };
  /** @param {unknown} state */
  const show = (state, detail = "") =>
    render(
      html`<header role="none">${state}<b>${title}</b><button aria-label="Dismiss" @click=${dismiss}>×</button></header>
        ${[detail, ...notes].map((text) => text && html`<small aria-live="off">${text}</small>`)}`,
      box,
    );
  if (refusal) return show(badge("bad", "Failed"), refusal instanceof Error ? refusal.message : `${refusal}`);
  const target = receipt?.wait;
  try {
    show(badge("busy", "In progress"));
    for await (const line of target ? follow("Progress/Wait", () => ({ target }), dismissed.signal) : []) {
      Object.assign(target ?? {}, { since_index: line.log_index });
      line.rollout?.all_warnings.forEach((text) => notes.add(text));
      refresh();
      if (line.outcome === "PROGRESS_OUTCOME_OK") break;
      if (line.final) return show(badge("bad", "Failed"), line.text);
      show(badge("busy", "In progress"), line.text);
    }
  } catch (error) {
    return show(badge("warn", "Unknown"), `${error}`);
  }
  show(badge("good", receipt?.unchanged ? "No change" : "Done"));
  if (!notes.size) setTimeout(dismiss, SUCCESS_SHOWN_MS);
}
