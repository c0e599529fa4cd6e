"""The questions about stored format 2. answers.py describes the arguments."""
import os

from answers import Answers, Check, fleet, get, main, run

EXPECTED = os.path.join(os.path.dirname(__file__), "v2/expected.json")
ENVIRONMENTS = ["prod", "qa"]
LISTS = ["apps", "registries", "key list", "key host", "config repo", "config publickey", "config webhook",
         "config sql show 10-mask", "builds", "snapshot list", "env list", "env track prod"]
PER_ENVIRONMENT = ["releases", "env --reveal", "services", "balancers", "volumes", "resources", "resources url main",
                   "configs", "timers", "timers history", "snapshot schedule"]
COMMANDS = LISTS + [f"{verb} -e {env}" for verb in PER_ENVIRONMENT for env in ENVIRONMENTS]
LOG_LINE = "stored log line"
# Fields that follow the clock, the version or a restart.
VOLATILE = ["timers*/next*", "*/next_at", "*/used*", "*/usage*", "*/measured*", "*/process*", "*/since", "*/started*",
            "*/last_used*", "*/restarts"]


def content() -> Answers:
    """Returns the rows and files of the app, which a restore must bring back too."""
    answers = {}
    for env in ENVIRONMENTS:
        answers[f"rows {env}"] = run(["resources", "console", "main", "-e", env], "SELECT * FROM people ORDER BY id\n").stdout
        for path in ("/version", "/data/upload", "/etc/app/app.conf"):
            answers[f"GET {env} {path}"] = get(f"web.{env}.store.apps.example", path)[-1]
    return answers


def take() -> Answers:
    logs = run(["logs", "-e", "prod", "--since", "2026-01-01T00:00:00Z", "--grep", "timer ran"]).stdout
    return {command: fleet(command) for command in COMMANDS} | content() | {LOG_LINE: logs.split(" ")[-3:]}


if __name__ == "__main__":
    main(EXPECTED, take, {"reopened": Check(take, VOLATILE), "restored": Check(content, [*COMMANDS, LOG_LINE])})
