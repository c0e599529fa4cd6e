#!/bin/sh
# make.sh BIN DIR: creates stored data like that in this directory. Half of the state is in a
# snapshot and half in the log. DIR must not exist. The node in DIR/data is left running.
# FILL: a command that makes 10,000 entries of the log faster than `fleet` does one by one.
set -eu
PATH=$(cd "$1" && pwd):$PATH; mkdir "$2"; dir=$(cd "$2" && pwd); port=${PORT:-7420}
export FLEET_SOCKET="$dir/data/run/agent.sock" XDG_CONFIG_HOME="$dir/config"
export GIT_AUTHOR_NAME=t GIT_AUTHOR_EMAIL=t@example.com GIT_AUTHOR_DATE=2026-01-01T00:00:00Z
export GIT_COMMITTER_NAME=t GIT_COMMITTER_EMAIL=t@example.com GIT_COMMITTER_DATE=2026-01-01T00:00:00Z
unset FLEET_APP FLEET_ADDRESSES FLEET_CONTEXT FLEET_TOKEN FLEET_CA_FINGERPRINT 2>/dev/null || true
setsid fleetd --data-dir "$dir/data" --name one --cluster-name compat --api-listen "127.0.0.1:$port" \
  --http-listen "127.0.0.1:$((port + 1))" --https-listen "127.0.0.1:$((port + 2))" \
  --frontend-ports 25500-25999 --frontend-uids 741000-741999 > "$dir/log" 2>&1 &
sleep 2
fleet node init --domain apps.example
fails() { if "$@"; then echo "should have failed: $*" >&2; exit 1; fi; }

# --- before the snapshot: the app shop ---
mkdir "$dir/shop" && cd "$dir/shop" && git init -q -b main
cat > app.py <<'END'
"""Says what it was started with. Standard library alone."""
import http.server, json, os

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = json.dumps(dict(os.environ), sort_keys=True).encode() if self.path == "/env" else open("VERSION", "rb").read()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass

http.server.ThreadingHTTPServer((os.environ.get("HOST", "127.0.0.1"), int(os.environ["PORT"])), Handler).serve_forever()
END
cat > fleet.yml <<'END'
environment:
  - "*"
  - GREETING=hello
services:
  web:
    command: [/usr/bin/python3, -I, -B, app.py]
    port: 8000
    domain: ${DOMAIN}
    health: {path: /health, interval: 1, timeout: 1, grace: 30}
    scale:
      count: 1-4
      targets: {rps: 50}
  job:
    command: [/bin/sleep, infinity]
    scale:
      count: 1-2
      limit: {memory: 64}
    termination: {grace: 2}
END
commit() { echo "$1" > VERSION; git add -A; git commit -qm "$2"; git rev-parse --short=7 HEAD; }
fleet apps create shop
one=$(commit one "First: the shop opens"); fleet release create "$one"
two=$(commit two 'Second, with "quotes", ümlauts and 日本'); fleet release create "$two"
fleet env set -e prod DOMAIN=www.shop.example
fleet env prod load "$one" --wait
fleet env prod activate "$one" --wait
fleet env prod load "$two" --wait
fleet env create staging
fleet env create attic --protected
fleet env maintenance attic ON
fleet env set -e staging DOMAIN=staging.shop.example
# shellcheck disable=SC2016,SC1003 # as they are
fleet env set -e staging PLAIN=value EMPTY= 'SPACES=  a b  ' "QUOTES=\"x\" 'y'" EQUALS=a=b=c 'DOLLAR=$HOME ${NOPE} `id`' \
  'UNICODE=grüße 日本 🚀' a.dotted-name=1 _=under 'MULTI=two
lines' 'TAB=a	b' 'BACKSLASH=\n\\' "LONG=$(printf '%020000d' 0)" SECRET=hunter2
fleet env mask set SECRET -e staging
fleet deploy -e staging -d "third: deployed"
fleet env set -e staging PLAIN=changed --promote
fleet scale job --count 2 -e staging
sed -i 's/app.py\]/nothing.py]/' fleet.yml; commit broken "Fourth: does not start"
fails fleet deploy -e staging -d "fourth: does not start"
fleet whitelist create office
for network in 10.0.0.0/8 192.0.2.7 2001:db8::/32 127.0.0.0/8; do fleet whitelist allow office "$network"; done
fleet env limits prod --in-flight 500 --rate 100,200 --address-in-flight 50 --address-rate 20,40 --body 10M

# --- entries without an effect, until there is a snapshot ---
fill() { seq 10000 | xargs -P 8 -I % fleet apps create shop >/dev/null 2>&1 || true; }
eval "${FILL:-fill}"
for _ in $(seq 50); do ls "$dir/data/snapshots/"*.snap >/dev/null 2>&1 && break; sleep 0.2; done
ls -l "$dir/data/snapshots/"*.snap

# --- after it: the app blog, and settings ---
mkdir "$dir/blog" && cd "$dir/blog"
cat > fleet.yml <<'END'
services:
  web:
    build:
      command: echo "made by a step" && cp post.txt index.html
    command: exec /usr/bin/python3 -I -B -m http.server --bind 127.0.0.1 "$PORT"
    port: 8000
    health: /
    scale: 1
END
echo "First post" > post.txt
fleet apps create blog
fleet deploy -a blog -e prod -d "first post"
fleet whitelist create nobody
fleet env whitelist prod office -a blog
tar --sort=name --mtime=@0 --owner=0 --group=0 -czf ../blog.tgz fleet.yml post.txt
fleet release create ../blog.tgz -a blog --name abcdef1 -m "an archive"
sed -i 's/made by a step/it fails/; s/cp post.txt/false \&\& cp post.txt/' fleet.yml
fails fleet build -a blog -e prod -d "the step fails"
fleet apps lock blog

mkdir "$dir/certs" && cd "$dir/certs"
ext() { printf 'basicConstraints=critical,CA:%s\nkeyUsage=critical,%s\n%s\n' "$1" "$2" "$3"; }
key() { openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@" 2>>log; }
key -x509 -days 36500 -subj '/CN=Test root' -keyout root.key -out root.pem
key -subj '/CN=Test intermediate' -keyout chain.key -out chain.csr
ext TRUE keyCertSign,cRLSign "" > ca.ext
openssl x509 -req -in chain.csr -CA root.pem -CAkey root.key -CAcreateserial -days 36500 -extfile ca.ext -out chain.pem 2>>log
key -subj /CN=www.shop.example -keyout privkey.pem -out cert.csr
ext FALSE digitalSignature "extendedKeyUsage=serverAuth
subjectAltName=DNS:www.shop.example" > leaf.ext
openssl x509 -req -in cert.csr -CA chain.pem -CAkey chain.key -CAcreateserial -days 36500 -extfile leaf.ext -out cert.pem 2>>log
fleet cert add site --cert cert.pem --key privkey.pem --chain chain.pem
fleet env cert prod site -a shop
fleet env redirect prod OFF -a shop
fleet env autoscaling limits prod 1 4 -a shop
fleet env autoscaling policy prod target -a shop
fleet env autoscaling targets prod --cpu 70 --rps 50 --concurrency 20 -a shop
fleet env autoscaling cooldown prod 300 -a shop
fleet env autoscaling thresholds staging 20 80 -a shop
fleet env autoscaling rates staging 1 50 -a shop
fleet env autoscaling grace-period staging 120 -a shop
fleet env guard prod 5 -a shop
fleet env recycling staging OFF -a shop
fleet node labels set one zone=a disk=ssd
fleet node moves 3
fleet cluster backup schedule 30d --keep 3
fleet config default-env staging -a shop
