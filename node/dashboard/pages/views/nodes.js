// The machines and the quorum.

import { connection, read } from "../api.js";
import { bytes, number, plural, word } from "../format.js";
import { card, command, facts, link, meter, noted, notices, pager, status, table } from "../ui.js";
import { html } from "../vendor/lit-html.js";

/** @type {import("../view.js").Page} */
export async function page(view) {
  const { nodes, next_page_token, quorum } = await read("Nodes/List", {
    page_size: 50,
    page_token: view.query("page"),
  });
  const { voters = 0, available = 0, needed = 0, leader = "" } = quorum ?? {};
  const figures = {
    Leader: connection.stale ? "None" : leader,
    "Voters that are up": connection.stale ? "" : `${available} of ${voters}`,
    Quorum: plural(needed, "voter"),
    "Can fail now": connection.stale ? "" : plural(Math.max(0, available - needed), "voter"),
  };
  const rows = table(nodes, {
    Node: (it) => noted(link(`/nodes/${it.name}`, html`<b>${it.name}</b>`), it.address),
    State: (it) => status(it.state),
    Roles: roles,
    Frontends: (it) => it.frontends,
    Memory: (it) => used(it.memory_bytes_used, it.memory_bytes_offered),
    CPU: (it) => cores(it.cpu_millicores_used, it.cpu_millicores),
    Disk: (it) => used(it.disk_bytes_used, it.disk_bytes),
  });
  return () => [
    notices(
      "bad",
      nodes.flatMap((it) => it.problem_details.map((problem) => problem.message)),
    ),
    facts(figures, "figures"),
    card(
      "Machines",
      [rows, pager(view, next_page_token)],
      view.can("Trust/CreateToken") ? [html`<small>To add one</small>`, command(["node", "token", "create"])] : "",
    ),
  ];
}

/** @param {v1.Node} node */
export const roles = (node) =>
  noted(node.roles.map(word).join(", "), node.raft_role !== "RAFT_ROLE_NONE" && word(node.raft_role));

/** @type {(part?: number | null, all?: number | null) => ReturnType<typeof meter> | string} */
const used = (part, all) =>
  all && typeof part === "number" ? meter(part, all, `${bytes(part)} of ${bytes(all)}`) : "–";

/** @type {typeof used} */
const cores = (part, all) =>
  all && typeof part === "number" ? meter(part, all, `${number(part / 1000)} of ${number(all / 1000)} cores`) : "–";

/** @param {v1.Node} node */
export const cpu = (node) => cores(node.cpu_millicores_placed, node.cpu_millicores);

/** @param {v1.Node} node */
export const memory = (node) => used(node.memory_bytes_placed, node.memory_bytes);
