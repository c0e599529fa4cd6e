# shellcheck shell=sh
# The node and the user with which the fixtures were made.
export FLEET_APP=store FLEET_USER=tester@example.org
start() {
    start_node "$1" --resource-packages postgres --frontend-uids 742000-742999 --container-ids 1275068416-1277165567
}
