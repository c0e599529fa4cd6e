// Signing in. A link has its secret in the fragment, which no server or proxy logs.

import { read, send } from "../api.js";
import { command, failure } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { navigate } from "../view.js";

/** @param {string} title @param {unknown} content */
const panel = (title, content) =>
  html`<main class="sign-in">
    <img src="/pages/icon.svg" alt="" width="44" height="44" />
    <h1>${title}</h1>
    ${content}
  </main>`;

/** Uses the secret in the URL. Returns a page if the user has to act. */
export async function redeemLink() {
  const [, kind, secret] = location.hash.match(/^#(code|invitation)=(.*)/) ?? [];
  if (!kind) return;
  // Mail scanners open links, and would use the invitation up.
  if (kind === "invitation") {
    const accept = html`<button class="primary" @click=${() => navigate(`#code=${secret}`, true)}>
      Accept the invitation
    </button>`;
    return panel(
      "Join this cluster",
      html`<p>The invitation works once, and signs this browser in.</p>
        ${accept}`,
    );
  }
  const requested = location.pathname === "/" && sessionStorage.getItem("requested");
  sessionStorage.removeItem("requested");
  history.replaceState(null, "", location.origin + (requested || location.pathname + location.search));
  return send("/session", { secret, name: "browser" }).then(() => undefined, signInPage);
}

/** @param {unknown} error */
export async function signInPage(error) {
  document.title = "Sign in · fleet";
  const { providers } = await read("SignIn/Describe", {}).catch(() => ({ providers: {} }));
  const remember = () => sessionStorage.setItem("requested", location.pathname + location.search);
  const links = Object.entries(providers).map(
    ([name, url]) =>
      html`<a class="button primary" href=${url} target="_self" @click=${remember}>Continue with ${name}</a>`,
  );
  return panel(
    "Sign in to fleet",
    html`${error ? failure(error) : ""} ${links}
      <p>${links.length ? "Or run" : "Run"} this in a terminal where you use fleet:</p>
      ${command(["dashboard"])}
      <small>No access yet? Ask an admin for an invitation.</small>`,
  );
}
