// The cluster that cluster-tests/src/browser.rs has started.

import { execFile } from "node:child_process";
import { once } from "node:events";
import net from "node:net";
import { promisify } from "node:util";

/** The nodes that are up. @type {{name: string, host: string, port: number, pids: number[]}[]} */
export const nodes = JSON.parse(process.env.FLEET_TEST_NODES ?? "[]");

/** @param {string} line @param {string[]} more arguments that may have spaces */
export async function fleet(line, ...more) {
  const words = ["--timeout", "300s", ...line.split(" "), ...more];
  return (await promisify(execFile)(process.env.FLEET_PROGRAM ?? "fleet", words)).stdout.trim();
}

/** @param {string} line */
export const json = async (line) => JSON.parse(await fleet(`${line} -o json`));

// It takes the place of a DNS name with an address for each ingress.
const balancer = net.createServer((client) => {
  const ingress = net.connect(nodes[0].port, nodes[0].host).setNoDelay();
  client.setNoDelay().pipe(ingress).pipe(client);
  ingress.on("error", () => client.destroy());
  client.on("error", () => ingress.destroy());
});
await once(balancer.listen(0, "127.0.0.1").unref(), "listening");
export const { port } = /** @type {net.AddressInfo} */ (balancer.address());

/** @param {string} url */
export const balanced = (url) => Object.assign(new URL(url), { port }).href;

/** New connections then go to its ingress. */
export async function preferLeader() {
  const leader = (await fleet("node list")).split("\n").find((it) => /leader/i.test(it));
  nodes.unshift(
    ...nodes.splice(
      nodes.findIndex((it) => leader?.includes(it.name)),
      1,
    ),
  );
}

export function killPreferred() {
  nodes.shift()?.pids.forEach((pid) => process.kill(pid, "SIGKILL"));
}
