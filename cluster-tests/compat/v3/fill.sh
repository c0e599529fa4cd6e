# shellcheck shell=sh disable=SC1007,SC2016
# What `stored.py make` puts into a new node. It runs in a temporary directory; `client/` is stored with the data.
set -eux
mkdir store notes client
cat > server.c <<'F'
#include <arpa/inet.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>
/* With two arguments, writes the second to the file that the first names. Otherwise serves files on port 8080. */
int main(int argc, char **argv) {
    static char text[4096];
    if (argc == 3) return write(creat(argv[1], 0644), argv[2], strlen(argv[2])) < 0;
    struct sockaddr_in address = {AF_INET, htons(8080)};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, (void *)&address, sizeof address) || listen(listener, 16)) return 1;
    for (;;) {
        int client = accept(listener, 0, 0), length = read(client, text, sizeof text - 1);
        if (length > 5) {
            text[length] = 0;
            int file = open(strtok(text + 4, " "), O_RDONLY);
            send(client, "HTTP/1.0 200 OK\r\n\r\n", 19, MSG_NOSIGNAL);
            if ((length = read(file, text, sizeof text)) > 0) send(client, text, length, MSG_NOSIGNAL);
            close(file);
        }
        close(client);
    }
}
F
gcc -static -Os -s -w -o store/server server.c
printf 'FROM scratch\nCOPY server /\nCOPY version /\nUSER 1000\nCMD ["/server"]\n' > store/Dockerfile
printf one > store/version
cp -p store/* notes
cat > store/fleet.yml <<'F'
canary: [10, 50]
resources: {main: {type: postgres, options: {settings: {max_connections: 42}}}}
balancers: {raw: {service: web, ports: {9100: 8080}}}
services:
  web: {build: ., port: 8080, scale: 1, resources: [main], allow: [notes/prod], termination: {grace: 1}}
F
cat > notes/compose.yaml <<'F'
services:
  web:
    build: .
    ports: ["80:8080"]
    environment: {GREETING: "${GREETING:-hello}"}
    volumes: ["files:/data", "./note:/etc/note:ro"]
    stop_grace_period: 1s
volumes: {files: {}}
F
printf 'a file of the source' > notes/note
sql() { echo "$1" | fleet resources console main; }

fleet node init
for app in store notes; do
    fleet apps create $app
    fleet env guard prod 0 -a $app
    fleet snapshot schedule OFF -a $app
done
fleet env set 'PLAIN=grüße $x'
fleet env set --secret HIDDEN=write-only-value
fleet deploy store
fleet deploy notes -a notes

# Domains
add() { fleet domains add "$@" --no-certificate --no-dns-check; }
add shop.example --header 'X-Stored: yes' --hsts --compress
add shop.example/notes --strip -a notes
add www.shop.example --redirect shop.example
add shop.example/old --redirect https://shop.example/new --temporary

# People, robots and a channel
login=$(fleet user invite ada --role admin --scope '*' | grep -o "fleet://[^']*")
XDG_CONFIG_HOME=$PWD/client FLEET_SOCKET= fleet login "$login"
fleet user invite bob --role developer --scope notes
fleet access grant bob viewer '*/prod'
fleet access grant bob --create-apps
fleet robot add ci --role deployer --scope store/prod
fleet token create valid --user ci --expires 365d | grep -o 'fleet_[0-9a-f]\{64\}' > client/token
fleet robot add gone --role admin --scope '*'
fleet token create revoked --user gone --expires 365d | grep -o 'fleet_[0-9a-f]\{64\}' > client/revoked-token
fleet robot remove gone
fleet trust add github acme/store --repository-id 42 --ref refs/heads/main --scope store
echo client-secret | fleet sso add github --github --client-id stored --require-group acme
fleet access grant group:github:acme/web developer store
fleet notifications add http://127.0.0.1:7430/hook --type billing --no-test 2>&1 | grep -o 'whsec_[A-Za-z0-9+/=]*' > client/hook-secret
fleet dashboard allow 127.0.0.0/8

# This puts the state so far into an encrypted Raft snapshot; the rest is in the log
fleet cluster key rotate

# Kept data: a replaced volume and a destroyed snapshot
fleet exec web -a notes -- /server /data/upload 'an uploaded file'
fleet snapshot create prod --name first -a notes
fleet exec web -a notes -- /server /data/upload 'only in the kept volume'
fleet snapshot restore first --no-confirm -a notes
fleet snapshot destroy first --no-confirm -a notes

# A service that sleeps
fleet env create idle -a notes
fleet env guard idle 0 -a notes
fleet snapshot schedule OFF -a notes -e idle
fleet promote --from prod -a notes -e idle
fleet scale web --min 0 -a notes -e idle
fleet env sleep-after idle 5 -a notes

# The bucket: its snapshot has row 1, and only the WAL has row 2
sql "CREATE TABLE people (id int, name text); INSERT INTO people VALUES (1, 'in the snapshot')"
fleet cluster backup bucket s3://backups/fleet --endpoint http://127.0.0.1:7431 -o json | grep -o 'AGE-SECRET-KEY-[0-9A-Z]*' > client/recovery-key
until fleet resources info main -o json | grep '"from"'; do sleep 1; done
fleet cluster backup now --no-snapshot
sql "INSERT INTO people VALUES (2, 'after the last backup')"
fleet cluster backup backup --encrypt --recovery-key-file client/recovery-key

# Requests for the history of metrics, while the WAL is uploaded
date -u +%FT%TZ > client/since
for _ in $(seq 50); do curl -s --noproxy '*' -H 'Host: shop.example' 127.0.0.1:7421/version && sleep 1; done
date -u +%FT%TZ > client/until

# A canary that is paused at its first step
printf two > store/second
echo 'COPY second /' >> store/Dockerfile
fleet deploy store --no-wait
until fleet canary -o json | grep '"percent": 10'; do sleep 1; done
fleet canary pause
sleep 25
