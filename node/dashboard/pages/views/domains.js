// The hosts of an environment, and who reaches them.

import { button } from "../action.js";
import { read } from "../api.js";
import { badge, card, code, empty, facts, noted, table, time } from "../ui.js";

/** @type {import("../view.js").Page} */
export async function page(view) {
  const { scope } = view;
  const [{ services }, { description }, list] = await Promise.all([
    read("Services/List", scope),
    read("Environments/Describe", scope),
    view.readIfPermitted("Certificates/List", {}),
  ]);
  const hosts = services.flatMap(({ name, custom_domains, domain, private_host }) => [
    ...custom_domains.map((host) => ({ host, name, kind: "Own domain" })),
    { host: domain, name, kind: "Generated" },
    { host: private_host, name, kind: "Private" },
  ]);
  const current = description?.environment?.certificate;
  const certificate = list?.certificates.find((it) => it.name === current);
  const on = !description?.maintenance;
  const actions = [
    button(view, "Environments/SetMaintenance", {
      label: on ? "Start maintenance" : "End maintenance",
      title: `${on ? "Start" : "End"} maintenance of ${scope.environment}`,
      text: "During maintenance, every request gets a page with status 503.",
      command: () => ["env", "maintenance", scope.environment, on ? "ON" : "OFF", "-a", scope.app],
      request: () => ({ ...scope, on }),
    }),
    button(view, "Environments/SetCertificate", {
      label: "Change the certificate",
      title: `Change the certificate of ${scope.environment}`,
      fields: {
        certificate: { label: "Certificate", value: current, choices: list?.certificates.map((it) => [it.name]) },
      },
      command: ({ certificate }) => ["env", "cert", scope.environment, certificate, "-a", scope.app],
      request: ({ certificate }) => ({ ...scope, certificate }),
    }),
  ];
  const settings = facts({
    Certificate: noted(current, certificate?.acme?.summary),
    Expires: time(certificate?.expires),
    Whitelist: description?.whitelist,
    Maintenance: description?.maintenance ? badge("warn", "On") : "Off",
  });
  return () => [
    card(
      "Domains",
      table(
        hosts.filter((it) => it.host),
        { Host: (it) => code(it.host), Service: (it) => it.name, Kind: (it) => it.kind },
        empty("No service has a public port."),
      ),
    ),
    card("HTTPS and access", settings, actions),
  ];
}
