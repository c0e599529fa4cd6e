//! The commands of Anchor Fleet and Convox that fleet does not have, and what to do instead.

use super::error::SyntaxError;

/// Each row has the commands, separated by `|`, why fleet lacks them, and a hint. A hint can end
/// with `: fleet COMMAND`. The first row that a line begins with applies.
#[rustfmt::skip]
pub(super) const UNSUPPORTED: &[(&str, &str, &str)] = &[
    // Services of a cloud provider
    ("report billing|config billing-alarm", "billing does not apply to your own machines",
        "see what runs, and since when: fleet report usage"),
    ("limits", "quotas of a cloud account do not apply to your own machines",
        "see their capacity: fleet node list"),
    ("env sectionio", "it does not configure CDNs",
        "give the CDN one of the app's hosts as its origin: fleet domains"),
    ("env solr", "Solr is not built in",
        "add a service with the image solr and a volume to the manifest"),
    ("env newrelic", "it does not install agents in apps",
        "add the agent to the image, and set its key: fleet env set NEW_RELIC_LICENSE_KEY=VALUE"),
    ("env workers", "an app starts its own worker processes",
        "set the variable that its server reads, such as: fleet env set WEB_CONCURRENCY=VALUE"),

    // Racks
    ("rack install", "it runs on your own machines, and creates none at a cloud provider",
        "use: fleet cluster create HOST --domain DOMAIN"),
    ("rack scale", "it runs on your own machines, and creates none at a cloud provider",
        "add one over SSH: fleet node add HOST"),
    ("rack uninstall", "it runs on your own machines, and deletes none",
        "to take a machine out of its cluster, see: fleet help node leave"),
    ("rack update|updates", "nodes are updated with packages",
        "to install a new version of fleet, see: fleet help cluster upgrade"),
    ("rack releases", "each node has the version of its package", "see the versions: fleet node list"),
    ("rack ps", "its own processes are not services", "on a node, run: fleet node status"),
    ("rack logs", "each node writes its own log",
        "run journalctl -u fleetd on a node, or see the history of the cluster: fleet events"),
    ("rack params set", "a cluster has no parameters of a cloud provider",
        "edit fleetd.toml on a node, or see: fleet help config"),
    ("rack mv", "a cluster belongs to no organisation", "to move an app, see: fleet help apps export"),
    ("rack access", "access is given to users and tokens", "see: fleet help token create"),
    ("rack kubeconfig", "it does not use Kubernetes", "see what runs: fleet ps"),

    // Not a synonym of `cluster create`
    ("cluster add", "servers are added as nodes", "use: fleet node add HOST"),

    // Apps
    ("apps params", "an app has its settings in the manifest and in its environments",
        "see those of an environment: fleet env describe ENV"),
    ("builds import-image", "an image is an option of a build", "use: fleet build --image IMAGE"),
    ("services triggers", "autoscaling is a setting of an environment",
        "set scale.targets in the manifest, or use: fleet env autoscaling targets ENV --cpu N"),
    ("ssl update", "a certificate belongs to an environment", "use: fleet env cert ENV CERT"),
    ("database deadlocks", "it does not collect deadlocks",
        "ask the database, in MySQL with SHOW ENGINE INNODB STATUS: fleet resources console RESOURCE"),
    ("log delete", "lines are deleted when they expire",
        "see or shorten the retention: fleet env logs ENV"),
    ("start", "it does not copy changed files into running services",
        "start a cluster on this machine with fleetd --dev, and run: fleet deploy"),

    // The client
    ("api", "the API takes JSON over HTTP, at POST /api/v1/SERVICE/METHOD of the dashboard",
        "call it with curl, or add -o json to any command"),
    ("auth", "access is given to users, with roles", "see: fleet help user"),
    ("update", "it does not replace its own program", "install the new package"),

    // Reserved verbs of `env`
    ("env healthcheck", "the replacement of unhealthy frontends is called recycling",
        "use: fleet env recycling ENV on"),
    ("env clone", "a clone is a new environment",
        "use: fleet env create ENV --source-environment SOURCE"),
    ("env rename", "an environment keeps its name",
        "create a clone: fleet env create ENV --source-environment SOURCE"),
    ("env promote", "this is a command of releases", "use: fleet promote -e ENV"),
    ("env rollback", "this is a command of releases", "use: fleet rollback -e ENV"),
    ("env wait", "this is a command of apps", "use: fleet apps wait -e ENV"),
    ("env lock", "an environment is protected instead", "use: fleet env protected ENV on"),
    ("env unlock", "an environment is protected instead", "use: fleet env protected ENV off"),
    ("env export", "this is a command of apps", "use: fleet apps export -e ENV"),
    ("env import", "this is a command of apps", "see: fleet help apps import"),
];

/// Fails if `words` begin with a command that fleet does not have.
pub(super) fn refuse_unsupported(words: &[&str]) -> Result<(), SyntaxError> {
    for &(commands, reason, hint) in UNSUPPORTED {
        let is_typed = |command: &&str| words.starts_with(&Vec::from_iter(command.split(' ')));
        if let Some(command) = commands.split('|').find(is_typed) {
            return Err(SyntaxError::Unsupported {
                command,
                reason,
                hint,
            });
        }
    }
    Ok(())
}
