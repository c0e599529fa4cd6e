// The previews of an app.

import { button } from "../action.js";
import { read } from "../api.js";
import { card, code, copyable, empty, external, link, noted, notices, status, table, time } from "../ui.js";

/** @import { Page, View } from "../view.js" */

/** @type {Page} */
export async function page(view) {
  const { app } = view.scope;
  const { settings, previews, forge_failure } = await read("Previews/List", { app });
  view.busy = previews.some((it) => it.status === "deploying");
  const rows = table(
    previews,
    {
      Name: (it) =>
        noted(
          it.url || it.expires ? link(`/apps/${app}/${it.environment}`, it.environment) : it.environment,
          external(it.url),
        ),
      Status: (it) => noted(status(it.status), it.reason),
      "Pull request": (it) =>
        it.pull_request && noted([code(it.commit.slice(0, 7)), " ", it.title], external(it.pull_request)),
      Expires: (it) => time(it.expires),
      Actions: (it) => actions(view, it),
    },
    settings
      ? empty("There are no previews.", ["preview", "create", "NAME", "-a", app])
      : empty("Give each pull request its own environment.", ["preview", "enable", "--forge", "github", "-a", app]),
  );
  return () => [
    notices("bad", [forge_failure && `The last call to the forge failed: ${forge_failure}`]),
    card("Previews", rows),
  ];
}

/** @param {View} view @param {v1.Preview} preview */
function actions(view, { environment, pull_request, expires, status }) {
  const request = () => ({ app: view.scope.app, environment });
  /** @param {string} label @param {string} text */
  const action = (label, text) => ({
    label,
    title: `${label} ${environment}`,
    text,
    command: () => ["preview", label.toLowerCase(), environment, "-a", view.scope.app],
    request,
  });
  return [
    ["ready", "asleep"].includes(status)
      ? button(view, "Previews/Share", {
          ...action("Share", "Anyone with the link can open it for 24 hours."),
          request: () => ({ ...request(), seconds: 86400 }),
          result: ({ url }) => copyable(url),
        })
      : "",
    pull_request && button(view, "Previews/Reset", action("Reset", "Its data is deleted, and it is created again.")),
    expires &&
      button(view, "Previews/Destroy", { ...action("Destroy", "It is deleted with its data."), style: "danger" }),
  ];
}
