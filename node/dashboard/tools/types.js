// Writes the types of the JSON API, against which the type checker verifies every call.

import { mkdirSync, readdirSync, writeFileSync } from "node:fs";
import protobuf from "protobufjs";

const root = new protobuf.Root();
/** @type {(origin: string, target: string) => string} */
root.resolvePath = (_, target) => `../../proto/${target}`;
const files = readdirSync("../../proto/fleet/v1").map((name) => `fleet/v1/${name}`);
root.loadSync(files, { keepCase: true }).resolveAll();

/** @param {protobuf.Field} it */
function field(it) {
  const type = it.resolvedType?.name ?? { string: "string", bytes: "string", bool: "boolean" }[it.type] ?? "number";
  if (it.map) return `${it.name}: Record<string, ${type}>`;
  if (it.repeated) return `${it.name}: ${type}[]`;
  return `${it.name}${it.partOf || it.resolvedType instanceof protobuf.Type ? "?" : ""}: ${type}`;
}

/** @param {protobuf.ReflectionObject} it @returns {string} */
function declare(it) {
  if (it instanceof protobuf.Enum) return `type ${it.name} = "${Object.keys(it.values).join('" | "')}";`;
  if (it instanceof protobuf.Service) {
    return `interface Methods { ${it.methodsArray.map((m) => `"${it.name}/${m.name}": [${m.requestType}, ${m.responseType}]`)} }`;
  }
  const own = it instanceof protobuf.Type ? `interface ${it.name} { ${it.fieldsArray.map(field)} }` : "";
  return [own, ...(it instanceof protobuf.Namespace ? it.nestedArray.map(declare) : [])].join("\n");
}

mkdirSync("generated", { recursive: true });
writeFileSync(
  "generated/api.d.ts",
  `declare namespace v1 {${declare(root)}
type Sparse<T> = T extends object ? { [K in keyof T]?: Sparse<T[K]> } : T;
type Method = keyof Methods;
type Request<M extends Method> = Sparse<Methods[M][0]>;
type Response<M extends Method> = Methods[M][1];
}`,
);
