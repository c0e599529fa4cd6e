// One build and its log.

import { follow, read } from "../api.js";
import { bytes } from "../format.js";
import { Output } from "../output.js";
import { card, code, command, facts, failure, notice, notices, status, time } from "../ui.js";
import { redraw } from "../view.js";

/** @import { Page, View } from "../view.js" */

/** @type {Page} */
export async function page(view) {
  const build = /** @type {v1.Build} */ ((await read("Builds/Get", { app: view.scope.app, build: view.item })).build);
  view.busy = build.status === "BUILD_STATUS_CREATING";
  const details = facts({
    Status: status(build.status),
    Message: build.message || build.description,
    Commit: build.commit && code(build.commit),
    Size: bytes(build.images.reduce((sum, it) => sum + it.size, build.size)),
    Created: time(build.created),
  });
  return () => [
    notices("bad", [build.reason]),
    notices("busy", [build.queue_reason]),
    card(`Build ${build.name}`, details),
    buildLog(view, build.id),
  ];
}

/** @param {View} view @param {string} build */
export function buildLog(view, build) {
  if (!view.can("Builds/Logs")) return "";
  const request = { app: view.scope.app, build, offset: 0 };
  const output = view.keep("output", () => new Output(redraw));
  view.keep("stream", async () => {
    try {
      for await (const { lines, offset, final } of follow("Builds/Logs", () => request, view.left.signal)) {
        request.offset = offset;
        output.add(lines);
        if (final) break;
      }
    } catch (error) {
      output.error = error;
    }
    redraw();
  });
  const cut = output.isFull ? notice("plain", "These are the last lines. The command prints all.") : "";
  return card(
    "Build log",
    [cut, output.error ? failure(output.error) : output.pane],
    command(["builds", "logs", build, "-a", request.app]),
  );
}
