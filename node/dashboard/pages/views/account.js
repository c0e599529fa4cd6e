// The user's own grants and tokens.

import { button } from "../action.js";
import { read, send, write } from "../api.js";
import { card, command, copyable, facts, failure, noted, table, time } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { navigate, redraw } from "../view.js";
import { GRANT_FIELDS } from "./team.js";

/** @type {import("../view.js").Page} */
export async function page(view) {
  const me = /** @type {v1.WhoAmIResponse} */ (view.me);
  const isOperator = me.user === "operator";
  const { tokens } = await read("AccessTokens/List", { user: isOperator ? "" : me.user });
  const state = view.keep("state", () => ({ problem: /** @type {unknown} */ ("") }));
  async function signOut() {
    try {
      await write("AccessTokens/Revoke", { id: me.token?.id }).finally(() =>
        send("/session", {}, { method: "DELETE" }),
      );
      navigate("/");
    } catch (error) {
      state.problem = failure(error);
      redraw();
    }
  }
  const connect = button(view, "Dashboard/Open", {
    label: "Sign in a terminal",
    title: "Sign in a terminal",
    text: "This creates an invitation for yourself. It works once, within 10 minutes.",
    command: () => ["login", "INVITATION"],
    request: () => ({}),
    result: (it) => command(["login", it.invitation]),
  });
  const create = button(view, "AccessTokens/Create", {
    label: "Create a token",
    title: "Create a token for a script",
    text: "It lasts 90 days, and never has more rights than you.",
    fields: { name: { label: "Name" }, ...GRANT_FIELDS },
    command: (it) => ["token", "create", it.name || "NAME", "--role", it.role, "--scope", it.scope || "SCOPE"],
    request: ({ name, role, scope }) => ({ name, role, scope }),
    result: (it) =>
      html`<p>Copy it now. It is not shown again.</p>
        ${copyable(it.secret)}`,
  });
  const rows = table(
    tokens.filter((it) => it.user === me.user),
    {
      Token: (it) => noted(it.id === me.token?.id ? "This browser" : it.name, it.id),
      Kind: (it) => noted(it.kind, it.limit),
      "Last used": (it) => time(it.last_used),
      Expires: (it) => time(it.expires),
      Actions: ({ id }) =>
        button(view, "AccessTokens/Revoke", {
          label: "Revoke",
          title: `Revoke token ${id}`,
          style: "danger",
          command: () => ["token", "revoke", id],
          request: () => ({ id }),
        }),
    },
  );
  const details = facts({
    Cluster: me.cluster,
    Grants: me.grants.map((it) => `${it.role} on ${it.scope}`).join(", "),
    Groups: me.groups.join(", "),
  });
  return () => [
    state.problem,
    card(me.user, details, html`<button @click=${signOut}>Sign out</button>`),
    card("Sign-ins and tokens", rows, isOperator ? "" : [connect, create]),
  ];
}
