"""Compares the API and the command line with those of an earlier release.

  api.py reflect HOST:PORT AUTHORITIES TOKEN-FILE   prints the descriptors that a server's reflection gives
  api.py dump-help BIN                              prints the help of every command of fleet and fleetd in BIN
  api.py proto OLD NEW                              lists removed or changed services, methods, messages, fields, values
  api.py help OLD NEW                               lists removed commands, flags, values, and new required arguments

The last two exit 1 if they list anything. Needs the module google.protobuf, and curl for `reflect`.
"""
import os, re, subprocess, sys, tempfile
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet  # type: ignore

HOST = "control.fleet.internal"  # what every control node is called in its certificate (docs/reference/security.md)
# Aliases, flags and values that people and scripts type, and that no help lists. With `--help`, an unknown one prints nothing.
UNLISTED = [["fleet", *words.split()] for words in """
    envs, vars, racks, switch, env healthcheck, env healthcheck prod ON, env cache prod ON, env prod load,
    contexts, domain, nodes, notify, previews, registry, robots, snapshots, tokens, users, volume,
    deploy-debug, rack, rack params, services update, ssl, key show, user add,
    env create qa --ha --no-ha --size small, env destroy qa --delete-logs, exec -i, exec --interactive,
    key add --restrict-fleet --restrict-ssh --ssh-allow-environments qa, logs --no-follow --allow-previous,
    registries add --password-stdin, registries add server user password, report usage --output_mode console,
    resources proxy -t, resources proxy --tls, run --use-service-volume, scale web=1 worker=2,
    snapshot create --force --type volume, test -t 5""".split(",")]
BY_NAME, BY_SYMBOL, LIST = 3, 4, 7  # questions of reflection


def varint(data, at):
    value = shift = 0
    while True:
        value |= (data[at] & 127) << shift
        at, shift = at + 1, shift + 7
        if data[at - 1] < 128:
            return value, at


def parts(data):
    """Numbers and values of a message's fields, unread."""
    at = 0
    while at < len(data):
        key, at = varint(data, at)
        if key & 7 == 0:
            value, at = varint(data, at)
        elif key & 7 == 2:
            size, at = varint(data, at)
            value, at = data[at:at + size], at + size
        else:
            raise ValueError(f"wire type {key & 7}")
        yield key >> 3, value


def ask(address, authorities, token, question, text):
    """One question to the reflection service: what it answers, by the numbers of the answer's fields."""
    message = bytes([question << 3 | 2, len(text)]) + text.encode()
    port = address.rsplit(":", 1)[1]
    with open(token, encoding="ascii") as file:  # by standard input: others can read a command line
        headers = f'header = "authorization: Bearer {file.read().strip()}"\n'
    for version in ("v1", "v1alpha"):
        with tempfile.NamedTemporaryFile() as body:
            body.write(b"\0" + len(message).to_bytes(4, "big") + message)
            body.flush()
            url = f"https://{HOST}:{port}/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo"
            done = subprocess.run(
                ["curl", "-sS", "--http2", "--noproxy", "*", "--max-time", "20", "-K", "-", "--cacert", authorities,
                 "--connect-to", f"{HOST}:{port}:{address}", "-H", "content-type: application/grpc", "-H", "te: trailers",
                 "--data-binary", f"@{body.name}", url], input=headers.encode(), stdout=subprocess.PIPE, check=True)
        if done.stdout:
            return dict(parts(done.stdout[5:]))
    raise SystemExit(f"{address} does not answer reflection")


def reflect(*server):
    files = {}

    def add(question, text):
        for _, data in parts(ask(*server, question, text)[4]):
            file = FileDescriptorProto.FromString(data)
            if file.name not in files:
                files[file.name] = file
                for name in file.dependency:
                    add(BY_NAME, name)

    for _, service in parts(ask(*server, LIST, "*")[6]):
        name = dict(parts(service))[1].decode()
        if name.startswith("fleet."):
            add(BY_SYMBOL, name)
    files = [files[name] for name in sorted(files)]
    sys.stdout.buffer.write(FileDescriptorSet(file=files).SerializeToString())


def definitions(path):
    """Every name in a descriptor set, with its number and type."""
    found = {}

    def enum(scope, it):
        for value in it.value:
            found[f"value {scope}.{it.name}.{value.name}"] = value.number

    def message(scope, it):
        name = f"{scope}.{it.name}"
        found[f"message {name}"] = ""
        for field in it.field:
            kind = field.Type.Name(field.type)[5:].lower()
            repeated = "repeated " if field.label == field.LABEL_REPEATED else ""
            one = f" of {it.oneof_decl[field.oneof_index].name}" if field.HasField("oneof_index") else ""
            found[f"field {name}.{field.name}"] = f"{repeated}{kind} {field.type_name}= {field.number}{one}"
        for inner in it.nested_type:
            message(name, inner)
        for inner in it.enum_type:
            enum(name, inner)

    with open(path, "rb") as file:
        files = FileDescriptorSet.FromString(file.read()).file
    for file in files:
        for it in file.message_type:
            message(file.package, it)
        for it in file.enum_type:
            enum(file.package, it)
        for service in file.service:
            for it in service.method:
                streams = f"{'stream ' * it.client_streaming}{it.input_type} -> {'stream ' * it.server_streaming}{it.output_type}"
                found[f"method {file.package}.{service.name}/{it.name}"] = streams
    return found


def proto(old, new):
    before, now = definitions(old), definitions(new)
    for name, what in before.items():
        if name not in now:
            yield f"gone: {name}"
        elif now[name] != what:
            yield f"changed: {name}: {what} is now {now[name]}"
    print(f"{len(before)} names in {old}, {len(now)} now")


def dump_help(directory):
    """The help of every command, found by what the help of the one above lists."""
    def section(words):
        done = subprocess.run([os.path.join(directory, words[0]), *words[1:], "--help"], capture_output=True, text=True)
        print(f"=== {' '.join(words)}\n{done.stdout.strip()}\n")
        for name in listed(done.stdout):
            if name != "help":
                section([*words, name])

    for words in (["fleet"], ["fleetd"], *UNLISTED):
        section(words)


def listed(text):
    commands = re.search(r"^Commands:\n((?: .*\n|$)+)", text, re.M)
    return re.findall(r"^  ([a-z][a-z-]*)", commands[1], re.M) if commands else []


def commands(path):
    """What each command takes, and how much of that must be given."""
    with open(path, encoding="utf-8") as file:
        sections = re.split(r"^=== (.*)\n", file.read(), flags=re.M)[1:]
    for name, text in zip(sections[::2], sections[1::2]):
        if not text.strip():
            continue
        options = text.partition("\nOptions:\n")[2]
        takes = set(re.findall(r"^ +(?:-\w, )?(--[a-z][a-z0-9-]*(?: <)?)", options, re.M)) | set(re.findall(r"^ +(-\w)\b", options, re.M))
        for values in re.findall(r"\[(?:possible\s+values|alias|aliases):\s+([^]]*)\]", text):
            takes |= set(re.split(r",\s+", values))
        takes |= set(re.findall(r"^ +- ([\w-]+)(?::|$)", text, re.M))  # values with descriptions
        usage = re.search(r"^Usage: (.*(?:\n {7}.*)*)", text, re.M)
        yield name, takes, len(re.findall(r" <[A-Z][A-Z_|]*>(?=\s|\.\.\.|$)", usage[1].splitlines()[0])) if usage else 0


def help_(old, new):
    now = {name: (takes, needed) for name, takes, needed in commands(new)}
    count = 0
    for name, takes, needed in commands(old):
        count += 1
        if name not in now:
            yield f"gone: {name}"
            continue
        yield from (f"gone: {name} {flag.replace(' <', ' VALUE')}" for flag in sorted(takes - now[name][0]))
        if now[name][1] > needed:
            yield f"changed: {name} needs {now[name][1]} arguments, not {needed}"
    print(f"{count} commands in {old}, {len(now)} now")


def main(verb, *arguments):
    if verb in ("reflect", "dump-help"):
        return {"reflect": reflect, "dump-help": dump_help}[verb](*arguments)
    broken = list({"proto": proto, "help": help_}[verb](*arguments))
    print(*broken, sep="\n", end="\n" if broken else "")
    sys.exit(bool(broken))


if __name__ == "__main__":
    main(*sys.argv[1:])
