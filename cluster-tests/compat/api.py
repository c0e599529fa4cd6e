"""Compares the API and the command line with those of the last release.

  api.py reflect HOST:PORT AUTHORITIES TOKEN-FILE   prints the descriptors that a server's reflection gives
  api.py list-options BIN                           prints what the help shows of every command of fleet and fleetd in BIN
  api.py proto OLD NEW                              lists removed or changed services, methods, messages, fields, values
  api.py options OLD NEW                            lists removed commands, flags, values, and new required arguments

The last two exit 1 if they list anything. Needs the module google.protobuf, and curl for `reflect`.
"""
import os, re, subprocess, sys, tempfile
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet  # type: ignore

HOST = "control.fleet.internal"  # what every control node is called in its certificate (docs/reference/security.md)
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


def list_options(directory):
    """Prints a line for each command: its words, how many arguments it requires, and its flags and values."""
    def describe(words):
        question = ["help", "--all"] if words == ["fleet"] else [*words[1:], "--help"]
        text = subprocess.run([os.path.join(directory, words[0]), *question], stdout=subprocess.PIPE, text=True, check=True).stdout
        print(*words, "|", required(text), "|", *sorted(accepted(text)))
        for name in subcommands(text):
            if name != "help":
                describe([*words, name])

    describe(["fleet"])
    describe(["fleetd"])


def subcommands(text):
    commands = re.search(r"^Commands:\n((?: .*\n|$)+)", text, re.M)
    return re.findall(r"^  ([a-z][a-z-]*)", commands[1], re.M) if commands else []


def required(text):
    usage = re.search(r"^Usage: (.*)", text, re.M)
    return len(re.findall(r" <[A-Z][A-Z_|]*>(?=\s|\.\.\.|$)", usage[1])) if usage else 0


def accepted(text):
    """A flag that takes a value ends in `=`."""
    flags = text.partition("\nOptions:\n")[2]
    words = {flag.replace(" <", "=") for flag in re.findall(r"^ +(?:-\w, )?(--[a-z][a-z0-9-]*(?: <)?)", flags, re.M)}
    words |= set(re.findall(r"^ +(-\w)\b", flags, re.M))
    for values in re.findall(r"\[(?:possible\s+values|alias|aliases):\s+([^]]*)\]", text):
        words |= set(re.split(r",\s+", values))
    return words | set(re.findall(r"^ +- ([\w-]+)(?::|$)", text, re.M))  # values with descriptions


def read_options(path):
    with open(path, encoding="utf-8") as file:
        lines = [line.split("|", 2) for line in file]
    return {name.strip(): (int(needed), set(words.split())) for name, needed, words in lines}


def options(old, new):
    before, now = read_options(old), read_options(new)
    for name, (needed, words) in before.items():
        if name not in now:
            yield f"gone: {name}"
            continue
        yield from (f"gone: {name} {word}" for word in sorted(words - now[name][1]))
        if now[name][0] > needed:
            yield f"changed: {name} needs {now[name][0]} arguments, not {needed}"
    print(f"{len(before)} commands in {old}, {len(now)} now")


def main(verb, *arguments):
    if verb in ("reflect", "list-options"):
        return {"reflect": reflect, "list-options": list_options}[verb](*arguments)
    broken = list({"proto": proto, "options": options}[verb](*arguments))
    print(*broken, sep="\n", end="\n" if broken else "")
    sys.exit(bool(broken))


if __name__ == "__main__":
    main(*sys.argv[1:])
