//! Commands of Kamal, Heroku, Fly, Convox, Docker and Nomad, and their equivalents in fleet.

/// Each row has a pattern that matches the typed words, and a template for the fleet command. In a
/// pattern, `a|b` matches either word. In a template, `{NAME}` is the user's next argument or else
/// the word `NAME`, `[NAME]` is that argument or nothing, `...` takes all remaining arguments, and
/// `#` starts a note. The first matching row whose filled template parses is used.
pub(super) const COMMANDS: &[(&str, &str)] = &[
    // Variables
    (
        "config|secrets|secret|var set|put|create|add",
        "env set {NAME=VALUE...}",
    ),
    ("config|secrets|secret|var get|inspect", "env get {NAME}"),
    (
        "config|secrets|secret|var unset|rm|remove|purge",
        "env unset {NAME...}",
    ),
    ("config|secrets|secret|var list|ls", "env"),
    ("config|secrets edit", "env edit"),
    (
        "secrets import|push",
        "env set # reads a .env file from standard input",
    ),
    ("secrets deploy", "promote"),
    ("secrets|secret|var|variables", "env"),
    ("env add", "env set {NAME=VALUE...}"),
    ("env rm|remove|delete", "env unset {NAME...}"),
    ("environments|environment|namespace", "env list"),
    (
        "pg|postgres|redis psql|connect|cli",
        "resources console {RESOURCE}",
    ),
    ("addons create|add", "resources add {TYPE}"),
    ("pg|postgres create", "resources add postgres"),
    ("redis create", "resources add redis"),
    (
        "addons|accessory|pg|postgres|redis",
        "resources # fleet resources add TYPE adds one",
    ),
    // Deploying
    ("env promote", "promote -e {ENV}"),
    ("env rollback", "rollback -e {ENV}"),
    ("compose|stack up|deploy", "deploy"),
    ("compose build", "build"),
    ("job run", "deploy"),
    ("up|push|redeploy|apply|launch|setup", "deploy"),
    ("container push|release", "deploy"),
    ("create", "apps create [NAME]"),
    ("destroy", "apps delete {NAME}"),
    ("canary abort", "apps cancel"),
    ("canary cancel", "apps cancel"),
    ("release promote", "promote [RELEASE]"),
    ("release info|show", "releases info {RELEASE}"),
    ("release|deployment rollback", "rollback [RELEASE]"),
    ("service rollback", "rollback"),
    ("job revert", "rollback"),
    ("job history|deployments", "releases"),
    ("deployment list|status", "releases"),
    ("deployment fail", "apps cancel"),
    ("cancel", "apps cancel"),
    ("releases output", "builds logs {BUILD}"),
    ("app version|releases", "releases"),
    ("app boot", "deploy"),
    (
        "compose|job down|stop",
        "env deactivate ENV # stops all traffic to the environment",
    ),
    (
        "stack|app rm|stop",
        "env deactivate ENV # stops all traffic to the environment",
    ),
    (
        "down",
        "env deactivate ENV # stops all traffic to the environment",
    ),
    ("image ls|list", "builds"),
    ("app|compose images", "builds"),
    ("images|image", "builds"),
    // Scaling and restarting
    ("ps|dyno|service|compose scale", "scale {SERVICE=N...}"),
    ("scale count", "scale SERVICE --count {N}"),
    ("scale count", "scale {SERVICE=N...}"),
    ("scale memory|vm", "scale SERVICE --memory {N}"),
    ("job scale", "scale SERVICE=N"),
    (
        "service|services update",
        "scale {SERVICE} # change counts and sizes here, the rest with fleet deploy",
    ),
    ("ps resize|type", "scale SERVICE --cpu N --memory N"),
    ("scale", "scale {SERVICE} --count {N}"),
    ("autoscale|autoscaling", "env autoscaling describe ENV"),
    ("ps|dyno|compose restart", "restart [SERVICE]"),
    ("app|apps|job|machine|machines|alloc restart", "restart"),
    (
        "ps|dyno|machine|machines|alloc|container kill|stop",
        "ps stop {ID}",
    ),
    ("stop|kill", "ps stop {ID}"),
    // Status and logs
    ("job|app status|details", "status"),
    ("stack ls|list", "apps"),
    ("stack services", "services"),
    ("service ps", "ps --service {SERVICE}"),
    ("compose|stack ps", "ps"),
    ("container|machine|machines|checks ls|list", "ps"),
    ("app containers", "ps"),
    (
        "alloc|machine|machines|container status|inspect",
        "ps info {ID}",
    ),
    ("inspect", "ps info {ID}"),
    ("details|health|jobs|job", "status"),
    ("dynos|processes|containers|machines|ls|list", "ps"),
    ("status", "why [SUBJECT]"),
    ("info", "apps info [NAME]"),
    ("stats", "top"),
    ("history", "events"),
    ("app|alloc|job|machine logs", "logs"),
    ("service|services|compose|container logs", "logs [SERVICE]"),
    ("logs|log tail", "logs --follow"),
    ("tail", "logs [SERVICE] --follow"),
    ("log", "logs [SERVICE]"),
    ("drains add", "env logs ENV --syslog {URL}"),
    ("drains", "env logs ENV"),
    ("cron|crons|scheduler", "timers"),
    // Commands in frontends
    ("app|ps exec", "exec SERVICE -- {COMMAND...}"),
    (
        "compose|alloc|container|machine exec",
        "exec {SERVICE} -- {COMMAND...}",
    ),
    ("compose run", "run {SERVICE} -- {COMMAND...}"),
    ("run detached", "run SERVICE --detach -- {COMMAND...}"),
    ("run bash|sh|console", "run SERVICE -- bash"),
    ("ssh sftp", "cp SERVICE:PATH ."),
    ("ssh console", "exec SERVICE"),
    (
        "ssh",
        "exec {SERVICE} # opens a shell in a service; for a server, use ssh itself",
    ),
    ("shell|console|bash", "exec {SERVICE}"),
    ("ps copy", "cp SERVICE:PATH ."),
    ("compose cp", "cp {SERVICE:PATH} {DESTINATION}"),
    ("ps forward", "proxy {PORT...}"),
    ("port-forward|tunnel", "proxy {PORT...}"),
    // Ingress
    (
        "certs add|import|update",
        "cert add NAME --cert {FILE} --key {FILE}",
    ),
    ("ssl add|import", "cert add NAME --cert {FILE} --key {FILE}"),
    ("certs auto|generate|create", "cert add NAME --acme"),
    ("whitelist add", "whitelist allow {NAME} {CIDR}"),
    ("open|ips", "domains"),
    ("maintenance on", "env maintenance ENV on"),
    ("maintenance off", "env maintenance ENV off"),
    ("app maintenance", "env maintenance ENV on"),
    ("app live", "env maintenance ENV off"),
    // Backups
    (
        "backup|backups list|ls",
        "snapshot list # off-site backups: fleet cluster backup list --bucket",
    ),
    ("backup|backups bucket", "cluster backup bucket [URL]"),
    ("backup|backups now", "cluster backup now"),
    ("backup|backups drill", "cluster backup drill"),
    ("backup|backups verify", "cluster backup verify {URL}"),
    ("backup|backups restore", RESTORE),
    ("backup|backups create|add|new", BACKUP),
    ("backup|backups", BACKUP),
    ("restore", RESTORE),
    // Clusters and nodes
    ("swarm init", "node init"),
    ("swarm join", "node join {HOST:PORT...}"),
    ("swarm join-token", "node token create"),
    ("swarm leave", "node leave"),
    ("node status|inspect", "node describe {NODE}"),
    ("server members", "node list"),
    ("instances|servers|regions", "node list"),
    ("swarm|system|server", "cluster status"),
    ("snapshot save", "cluster backup {FILE}"),
    ("registry login", "registries add {SERVER} --username USER"),
    ("auth login", "login"),
    ("auth whoami", "whoami"),
    ("members|teams", "user list"),
    ("compose|stack|dyno|machine|alloc|container", "--help"),
];

const BACKUP: &str = "snapshot create [ENV] # saves the data of an app; for off-site backups of everything: fleet help cluster backup";
const RESTORE: &str = "snapshot restore [SNAPSHOT] # for the data of an app; for a whole cluster: fleet help cluster restore";

/// Each row has the commands that it applies to (`*`: all), the flag's spellings in other tools,
/// and fleet's flag.
pub(super) const FLAGS: &[(&str, &str, &str)] = &[
    ("logs", "--tail|-t", "--follow"),
    ("logs", "-n|--num|--lines", "--tail"),
    ("logs", "-g", "--grep"),
    ("logs", "--dyno|--ps|--roles|--process-type", "--service"),
    ("exec", "-it|-ti", "--tty"),
    ("ps", "-a", "--all"),
    ("scale", "--replicas", "--count"),
    ("deploy|rollback", "--detach", "--no-wait"),
    ("*", "--destination|--environment", "--env"),
    ("*", "--context", "--rack"),
    ("*", "--json|-json", "--output=json"),
];

/// Commands that the help does not list, but that are suggested for misspelt words.
pub(super) const UNLISTED_COMMANDS: &[&str] = &["racks", "switch"];
