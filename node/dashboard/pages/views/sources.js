// What an environment can be deployed from.

import { button } from "../action.js";
import { once, read, write } from "../api.js";
import { list } from "../form.js";
import { card, code, copyable, noted } from "../ui.js";
import { html } from "../vendor/lit-html.js";

/** @import { Field, Values } from "../form.js" */
/** @import { View } from "../view.js" */
/**
 * @typedef {object} Source
 * @property {string} text
 * @property {string} [obstacle] why the user cannot deploy from it
 * @property {Record<string, Field>} fields
 * @property {(values: Values) => Promise<v1.PackSourceResponse>} pack
 * @property {(values: Values) => string} name of a build that has no commit
 * @property {(values: Values, packed: v1.PackSourceResponse) => Record<string, unknown>} facts
 * @property {(message: string) => string} [tidy]
 * @property {(values: Values, packed: v1.PackSourceResponse) => Promise<unknown>} [finish] once the build exists
 */

const COMPOSE_EXAMPLE = `services:
  web:
    image: nginx:1.27
    ports: ["80:80"]`;

/** @type {Record<string, {title: string, create: (view: View, git: v1.GetGitResponse, isLive: boolean) => Source}>} */
export const SOURCES = {
  git: { title: "Git", create: repository },
  image: { title: "Image", create: image },
  compose: { title: "Compose file", create: compose },
};

/** @param {View} view @param {v1.Request<"Sources/Pack">} source */
const pack = (view, source) => once("Sources/Pack", { ...view.scope, ...source }, view.left.signal);

/** @param {View} view @param {v1.GetGitResponse} git @param {boolean} isLive @returns {Source} */
function repository(view, { remote, tracking }, isLive) {
  const { app, environment } = view.scope;
  const isAdmin = view.can("Git/Update");
  const isDeployed = tracking?.action === "TRACK_ACTION_DEPLOY";
  /** @type {Record<string, Field>} */
  const ofAdmin = {
    url: { label: "Repository of the app", value: remote?.url, example: "https://git.example.org/team/shop.git" },
    branch: { label: "Branch (optional)", value: tracking?.branch, optional: true },
  };
  /** @type {Field} */
  const track = {
    label: "Deploy each new commit of this branch",
    type: "checkbox",
    value: !isLive && !tracking ? "on" : "",
  };
  return {
    text: isAdmin
      ? "The repository needs a fleet.yml, a Compose file, a Dockerfile, or code in a language that fleet knows."
      : `This deploys the newest commit of the branch ${tracking?.branch} in ${remote?.url}.`,
    obstacle:
      isAdmin || (remote && tracking) ? "" : `An admin of ${app} must first choose the repository and the branch.`,
    fields: {
      ...(isAdmin && ofAdmin),
      files: { label: "Manifest or Compose files, if not the usual ones (optional)", optional: true },
      ...(isAdmin && { track: isDeployed ? { ...track, label: "Track this branch from now on" } : track }),
    },
    async pack({ url = "", branch = "", files }) {
      const before = (await read("Git/Get", { app, reveal: false })).remote;
      // Setting the same address again would forget its host key.
      const isNew = url && url.trim() !== before?.url;
      if (isNew) await write("Git/Update", { app, set_remote: { url: url.trim() } });
      try {
        return await pack(view, { remote: { branch: branch.trim(), manifest_files: list(files) } });
      } catch (error) {
        // A typing error must not stop the deploys from the previous address.
        if (isNew) await write("Git/Update", { app, ...(before ? { set_remote: before } : { unset_remote: true }) });
        throw error;
      }
    },
    name: () => "",
    facts: ({ url }, { branch, build }) => ({
      Repository: url ?? remote?.url,
      Branch: code(branch),
      ...(build && { Commit: noted(code(build.name), build.message) }),
    }),
    finish: async ({ track }, { branch }) =>
      track && write("Git/Update", { app, track: { environment, branch, action: "TRACK_ACTION_DEPLOY" } }),
  };
}

/** It is a Compose file, so that the image runs as it does with Docker. @param {View} view @returns {Source} */
function image(view) {
  return {
    text: "The image runs as the service web, with all variables of the environment. Its volumes keep their data.",
    fields: {
      image: { label: "Image", example: "nginx:1.27" },
      port: { label: "Port for HTTP; empty for a worker", type: "number", value: 80, optional: true },
    },
    pack: ({ image, port }) =>
      pack(view, {
        compose: JSON.stringify({
          services: { web: { image: image.trim(), restart: "always", env_file: [{ path: ".env", required: false }] } },
          "x-fleet": { public: port ? `web:${port}` : "none" },
        }),
      }),
    name: ({ image }) => image.trim(),
    facts: ({ image }) => ({ Image: code(image) }),
    tidy: (message) => message.replace(/^compose\.yaml: (line \d+: )?/, ""),
  };
}

/** @param {View} view @returns {Source} */
function compose(view) {
  return {
    text: "Its services must name images; to build them, deploy from Git. Viewers of the app can read its values, so write ${NAME} for a secret. The next step asks for it.",
    fields: { compose: { label: "Content of the file", type: "textarea", rows: 14, example: COMPOSE_EXAMPLE } },
    pack: ({ compose }) => pack(view, { compose }),
    name: () => "Pasted Compose file",
    facts: () => ({
      Source: noted("A pasted Compose file", "fleet does not store this text. Keep a copy for the next deploy."),
    }),
  };
}

/** What the user enters at the Git server. @param {View} view @param {v1.GetGitResponse} git */
export const connection = (view, { public_key, tracking }) =>
  view.can("Git/Update")
    ? card(
        "At the Git server",
        html`<div class="form">
          <p>For a private repository, add this read-only deploy key to it, and enter its SSH address above.</p>
          ${copyable(public_key)} ${tracking && html`<p>${trackingText(tracking)}</p>`}
        </div>`,
        webhook(view),
      )
    : "";

/** @param {v1.GitTracking} tracking */
export const trackingText = ({ environment, branch }) =>
  `${environment} tracks the branch ${branch}. To get its new commits, the repository needs the webhook.`;

/** @param {View} view */
export const webhook = (view) =>
  view.rights.revealing.includes("Git.Get")
    ? button(view, "Git/Get", {
        label: "Show the webhook",
        title: `The webhook of ${view.scope.app}`,
        text: "The audit log records that you have read its secret.",
        isRead: true,
        command: () => ["config", "webhook", "-a", view.scope.app],
        request: () => ({ app: view.scope.app, reveal: true }),
        result: (git) =>
          html`<p>In GitHub, GitLab or Gitea, add a webhook for push events to the repository.</p>
            <div><small>URL</small>${copyable(location.origin + git.webhook_path)}</div>
            <div><small>Secret</small>${copyable(git.webhook_secret)}</div>`,
      })
    : "";
