// A shell in a frontend. Only a click starts it, so that a link cannot.

import { read } from "../api.js";
import { Session } from "../session.js";
import { card, command, empty, failure, picker } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { FitAddon } from "../vendor/xterm-fit.js";
import { Terminal } from "../vendor/xterm.js";
import { redraw } from "../view.js";

/** @type {import("../view.js").Page} */
export async function page(view) {
  const { processes } = await read("Processes/List", { ...view.scope, page_size: 200 });
  const { services } = await read("Services/List", view.scope);
  const frontends = processes
    .filter((it) => it.started && !it.job && !/FAILED|LOST|COMPLETE/.test(it.status))
    .map((it) => it.id);
  // For a service, the cluster selects a frontend of the active release.
  const names = [...services.filter((it) => it.running).map((it) => it.name), ...frontends];
  const screen = view.keep("screen", () => new Screen(view.left.signal));
  const name = view.query("target") || screen.session?.target.name || names[0];
  if (!name) return () => card("Terminal", empty("No frontend is running."));
  // In that mode, xterm.js drops the text of on-screen keyboards.
  const { options } = screen.terminal;
  const toggleReader = () => {
    options.screenReaderMode = !options.screenReaderMode;
    redraw();
  };
  return () => html`
    <link rel="stylesheet" href="/pages/vendor/xterm.css" />
    <div class="toolbar">
      ${picker(
        view,
        "target",
        "Frontend",
        [...new Set([...names, name])].map((it) => [it]),
        name,
      )}
      <button
        id="connect"
        class=${screen.session ? "" : "primary"}
        @click=${() => screen.toggle({ ...view.scope, name })}
      >
        ${screen.session ? "Disconnect" : "Connect"}
      </button>
      <label class="meter"
        ><input type="checkbox" .checked=${options.screenReaderMode} @change=${toggleReader} />Screen reader</label
      >
      <span role="status">${screen.state}</span>
      <small class="actions">Ctrl+Shift+. moves the focus out of the terminal</small>
    </div>
    ${screen.error ? failure(screen.error) : ""}
    <div class="card tall screen">${screen.element}</div>
    ${command(["exec", name, ...view.flags])}
  `;
}

class Screen {
  element = document.createElement("div");
  terminal = new Terminal({
    fontSize: 13,
    fontFamily: getComputedStyle(document.body).getPropertyValue("--mono"),
    minimumContrastRatio: 4.5,
  });
  /** @type {Session | undefined} */
  session;
  state = "";
  /** @type {unknown} */
  error;

  /** @param {AbortSignal} signal */
  constructor(signal) {
    this.fit = new FitAddon();
    this.terminal.loadAddon(this.fit);
    this.terminal.attachCustomKeyEventHandler((event) => {
      const leaves = event.ctrlKey && event.shiftKey && event.code === "Period";
      if (leaves) document.getElementById("connect")?.focus();
      return !leaves;
    });
    addEventListener("resize", () => this.fit.fit(), { signal });
    addEventListener("pagehide", () => this.session?.close(), { signal });
    signal.addEventListener("abort", () => this.session?.close());
  }

  /** @param {v1.Sparse<v1.ExecTarget>} target */
  async toggle(target) {
    /** @param {string} state */
    const show = (state) => {
      this.state = state;
      redraw();
    };
    if (this.session) return this.session.close();
    if (!this.terminal.element) this.terminal.open(this.element);
    this.terminal.reset();
    this.fit.fit();
    this.terminal.focus();
    [this.session, this.error] = [new Session(target, this.terminal, show), undefined];
    show("Connecting…");
    this.error = await this.session.run().catch((error) => error);
    this.session = undefined;
    show(this.state.startsWith("Ended") ? this.state : "Disconnected");
  }
}
