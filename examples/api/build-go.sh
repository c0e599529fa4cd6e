#!/bin/sh
# build-go.sh DIR [MAIN [PROTOC-OPTION]]: generates the Go code of the API and builds DIR/client.
# docs/reference/api.md lists the Debian packages that it needs.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "$1/src/example.com/client"
out=$(cd "$1" && pwd)
cp "${2:-$here/client.go}" "$out/src/example.com/client/main.go"

# The files have no go_package option, so an M option names the package of each.
set -- "${3:---proto_path=$here/../../proto}"
for name in common apps events; do
    file="fleet/v1/$name.proto"
    set -- "$@" "$file" "--go_opt=M$file=example.com/client/fleetv1" "--go-grpc_opt=M$file=example.com/client/fleetv1"
done
protoc --go_out="$out/src" --go-grpc_out="$out/src" "$@"

# Debian installs Go libraries in a GOPATH, not as modules.
GO111MODULE=off GOPATH="$out:/usr/share/gocode" go build -o "$out/client" example.com/client
