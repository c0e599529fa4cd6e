#!/bin/sh
# make.sh BIN DIR: creates fixtures like those in this directory with the programs in BIN, and writes them to DIR, an
# absolute path. They have a container, a database, volumes, snapshots, a clone, jobs, logs, keys and Git settings.
# Needs gcc and ssh-keygen, and what check.sh needs.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
fixtures=${2:?usage: $0 BIN DIR}
# shellcheck source=cluster-tests/compat/common.sh
. "$here/../common.sh"
# shellcheck source=cluster-tests/compat/v2/node.sh
. "$here/node.sh"

cp -r "$here/app" app
gcc -static -Os -s -w -o app/server app/server.c
start data
fleet node init --domain apps.example
fleet apps create store
fleet env guard prod 0
fleet env logs prod --keep 3650d
fleet snapshot schedule OFF
fleet env set "SECRET=hunter2 \$x"
for version in one two; do
    printf %s "$version" >app/version
    fleet deploy app
done
fleet config set settings --value 'debug = true' --restart --wait
fleet exec web -- /server /data/upload 'an uploaded file' </dev/null
echo "CREATE TABLE people (id int, mail text); INSERT INTO people VALUES (1, 'a@example.org'), (2, 'grüße')" |
    fleet resources console main
echo "UPDATE people SET mail = id || '@{{environment}}.invalid';" | fleet config sql add 10-mask
fleet timers run leap --wait
fleet env create qa --source-environment prod
fleet releases promote -e qa
fleet snapshot schedule OFF -e qa
fleet snapshot create prod --name first
fleet snapshot create qa --name second
echo secret | fleet registries add registry.example.org --username ci
ssh-keygen -q -t ed25519 -N '' -C tester -f key
fleet key add tester --environments store/qa --no-push <key.pub
fleet config repo ssh://git@git.example.org/store.git
fleet env track prod main --deploy

# The answers must not change after they are recorded.
is_settled() {
    mv expected.json previous.json
    /usr/bin/python3 "$here/../answers_v2.py" take >expected.json
    grep -q 'timer ran\|"ran' expected.json && cmp previous.json expected.json
}
touch expected.json
retry 120 is_settled
fleet cluster backup backup --with-artefacts
stop_node
tar --numeric-owner --xattrs --exclude=data/run --exclude=data/builder -Sc data | zstd -19 -q -o data-dir.tar.zst
mkdir -p "$fixtures"
cp backup data-dir.tar.zst expected.json "$fixtures"
