// A shell in a frontend, with the protocol of proto/fleet/v1/session.proto. It continues through
// another node if its connection breaks.

import { isOutage, pause, randomId, read, unwrap } from "./api.js";

const MAX_MESSAGE_BYTES = 32 << 10;
const WINDOW_BYTES = 512 << 10;
const MAX_FAILED_ATTEMPTS = 30;

export class Session {
  #id = randomId();
  #isStarted = false;
  #isClosed = false;
  #failures = 0;
  /** @type {WebSocket | undefined} */
  #socket;
  /** The input that is not acknowledged, one character per byte. */
  #input = "";
  #acknowledged = 0;
  #sent = 0;
  #received = 0;

  /** @param {v1.Sparse<v1.ExecTarget>} target @param {import("./vendor/xterm.js").Terminal} terminal @param {(state: string) => void} onState */
  constructor(target, terminal, onState) {
    this.target = { ...target, request_id: this.#id };
    this.terminal = terminal;
    this.onState = onState;
  }

  /** Returns when the session has ended. */
  async run() {
    const listeners = [
      this.terminal.onData((text) =>
        this.#type(Array.from(new TextEncoder().encode(text), (it) => String.fromCharCode(it)).join("")),
      ),
      this.terminal.onBinary((bytes) => this.#type(bytes)),
      this.terminal.onResize(() => this.#send({ resize: this.#size() })),
    ];
    try {
      while (!this.#isClosed) {
        try {
          await this.#connect();
          // A WebSocket does not reveal why it was refused.
          if (!this.#isClosed) await read("Users/WhoAmI", {});
        } catch (error) {
          if (!isOutage(error) || this.#failures === MAX_FAILED_ATTEMPTS) throw error;
        }
        if (this.#isClosed) return;
        if (this.#failures++ === MAX_FAILED_ATTEMPTS) throw new Error("The connection was lost.");
        this.onState("Reconnecting…");
        await pause();
      }
    } finally {
      listeners.forEach((it) => it.dispose());
    }
  }

  close() {
    this.#isClosed = true;
    this.#send({ close: {} });
  }

  #connect() {
    const socket = (this.#socket = new WebSocket(`${location.origin.replace("http", "ws")}/api/v1/Exec/Session`));
    socket.onopen = () => {
      if (this.#isClosed) return socket.close();
      const mode = this.#isStarted
        ? { resume: {} }
        : { start: { terminal: this.#size(), env: { TERM: "xterm-256color" } } };
      this.#send({ open: { id: this.#id, output_offset: this.#received, ...mode } }, this.target);
      this.#sent = this.#acknowledged;
      this.#type("");
    };
    return new Promise((resolve, reject) => {
      socket.onclose = resolve;
      socket.onmessage = ({ data }) => {
        try {
          this.#receive(unwrap(data));
        } catch (error) {
          reject(error);
        }
      };
    }).finally(() => socket.close());
  }

  /** @param {v1.ExecResponse} response */
  #receive({ process, session, notices }) {
    this.target.process = process ?? this.target.process;
    notices.forEach((text) => this.terminal.writeln(`note: ${text}`));
    if (session?.opened) {
      [this.#isStarted, this.#failures] = [true, 0];
      this.#send({ resize: this.#size() });
      this.onState(`Connected to ${this.target.process?.name}`);
    } else if (session?.output) {
      const bytes = Uint8Array.from(atob(session.output.data), (it) => it.charCodeAt(0));
      const output_ack = (this.#received = session.output.offset + bytes.length);
      this.terminal.write(bytes, () => this.#send({ output_ack }));
    } else if (session?.input_ack) {
      this.#input = this.#input.slice(session.input_ack - this.#acknowledged);
      this.#acknowledged = session.input_ack;
      this.#sent = Math.max(this.#sent, this.#acknowledged);
      this.#type("");
    } else if (session?.exit) {
      this.onState(`Ended with status ${session.exit.code}`);
      this.close();
    }
  }

  /** @param {string} bytes */
  #type(bytes) {
    this.#input += bytes;
    for (let at; (at = this.#sent - this.#acknowledged) < Math.min(this.#input.length, WINDOW_BYTES);) {
      const data = this.#input.slice(at, at + MAX_MESSAGE_BYTES);
      this.#send({ input: { offset: this.#sent, data: btoa(data) } });
      this.#sent += data.length;
    }
  }

  #size() {
    return { rows: this.terminal.rows, columns: this.terminal.cols };
  }

  /** @param {v1.Sparse<v1.SessionRequest>} request @param {v1.Sparse<v1.ExecTarget>} [target] */
  #send(request, target) {
    if (this.#socket?.readyState === WebSocket.OPEN) this.#socket.send(JSON.stringify({ target, request }));
  }
}
