//! Selecting the cluster by flags, variables, the contexts file or the local daemon.
//!
//! `-r` is short for `--rack`, which selects a context, and `racks` is an alias of `context list`.

use std::os::unix::fs::PermissionsExt as _;

use fleet_client::Exit;

use crate::fake::{Fake, fingerprint};
use crate::run::{FleetCommand, fleet};

const LIST: &str = "env list -a shop";

#[tokio::test]
async fn contexts_are_kept_private_and_used() {
    let home = tempfile::tempdir().unwrap();
    let (first, second) = (Fake::default(), Fake::default());
    let (one, two) = (first.serve().await, second.serve().await);
    let fleet_with_home = |words: &str| -> FleetCommand {
        fleet(words, &[])
            .without("FLEET_TOKEN")
            .without("FLEET_CA_FINGERPRINT")
            .variable("HOME", home.path().to_str().unwrap())
    };
    std::fs::write(home.path().join("token"), "token-1\n").unwrap();
    let added = fleet_with_home(&format!(
        "context add one --address {one} --ca-fingerprint {} --token-file token",
        fingerprint()
    ))
    .directory(home.path())
    .run()
    .await;
    assert_eq!(added.output, "Context one is added\n", "{}", added.errors);
    let piped = format!(
        "context add two --address {two} --ca-fingerprint {} --token-file -",
        fingerprint()
    );
    fleet_with_home(&piped).input("token-2\n").run().await;

    let file = home.path().join(".config/fleet/contexts.toml");
    let mode = std::fs::metadata(&file).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    // The first context is the current one. `-r`, FLEET_CONTEXT and `switch` select another.
    assert_eq!(fleet_with_home(LIST).run().await.exit, Exit::Done);
    fleet_with_home(&format!("{LIST} -r two")).run().await;
    fleet_with_home(LIST)
        .variable("FLEET_CONTEXT", "two")
        .run()
        .await;
    assert_eq!(
        fleet_with_home("switch two").run().await.output,
        "Context two is in use\n"
    );
    fleet_with_home(LIST).run().await;
    let bearers = |fake: &Fake| -> Vec<String> {
        let calls = fake.calls();
        // Each run of `LIST` makes two calls, one per page.
        calls
            .iter()
            .step_by(2)
            .map(|call| call.authorization.clone())
            .collect()
    };
    assert_eq!(bearers(&first), ["Bearer token-1"]);
    assert_eq!(bearers(&second), ["Bearer token-2"; 3]);

    let listed = fleet_with_home("racks").run().await.output;
    assert!(listed.contains("two     *"), "{listed}");
    assert!(!listed.contains("token-2"), "a token is shown: {listed}");
    let unknown = fleet_with_home(&format!("{LIST} -r tow")).run().await;
    assert_eq!(unknown.exit, Exit::NotFound);
    assert!(
        unknown.errors.contains("did you mean: two"),
        "{}",
        unknown.errors
    );
}

#[tokio::test]
async fn the_local_daemon_is_the_fallback() {
    let work_dir = tempfile::tempdir().unwrap();
    let socket = work_dir.path().join("agent.sock");
    let cluster = Fake::default();
    let address = cluster.serve().await;
    let daemon = Fake::default();
    daemon.serve_unix(&socket).await;
    let local = |words: &str| -> FleetCommand {
        fleet(words, &[])
            .without("FLEET_TOKEN")
            .without("FLEET_CA_FINGERPRINT")
            .variable("FLEET_SOCKET", socket.to_str().unwrap())
            .variable("HOME", work_dir.path().to_str().unwrap())
    };
    let uninitialised = local(LIST).run().await;
    assert_eq!(uninitialised.exit, Exit::Refused);
    assert!(
        uninitialised.errors.contains("fleet node init"),
        "{}",
        uninitialised.errors
    );

    // The fake daemon reuses the field `apps` for the addresses of its cluster.
    daemon.script.lock().unwrap().apps = vec![address.clone()];
    assert_eq!(local(LIST).run().await.exit, Exit::Done);
    assert_eq!(cluster.calls()[0].authorization, "Bearer from the daemon");
    // A daemon that was started with `--dev` has its socket in the user's home directory.
    let dev = work_dir.path().join(".local/state/fleet-dev/run");
    std::fs::create_dir_all(&dev).unwrap();
    daemon.serve_unix(&dev.join("agent.sock")).await;
    let found = local(LIST).without("FLEET_SOCKET").run().await;
    assert_eq!(found.exit, Exit::Done, "{}", found.errors);
    // `--local` saves the daemon's credentials as a context, which then works without the daemon.
    local("context add home --local").run().await;
    let without_daemon = local(LIST)
        .variable("FLEET_SOCKET", "/nonexistent")
        .run()
        .await;
    assert_eq!(without_daemon.exit, Exit::Done, "{}", without_daemon.errors);
}

#[tokio::test]
async fn without_a_cluster_the_hint_is_to_sign_in() {
    let home = tempfile::tempdir().unwrap();
    let outcome = fleet(LIST, &[])
        .variable("HOME", home.path().to_str().unwrap())
        .variable("FLEET_SOCKET", "/nonexistent/agent.sock")
        .run()
        .await;
    assert_eq!(outcome.exit, Exit::Unreachable);
    assert!(outcome.errors.contains("fleet login"), "{}", outcome.errors);
}

#[tokio::test]
async fn the_error_for_an_invalid_contexts_file_names_the_file() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(home.path().join("fleet")).unwrap();
    std::fs::write(home.path().join("fleet/contexts.toml"), "current = \n").unwrap();
    let config = home.path().to_str().unwrap();
    let outcome = fleet(LIST, &[])
        .variable("XDG_CONFIG_HOME", config)
        .run()
        .await;
    assert_eq!(outcome.exit, Exit::Failed);
    assert!(
        outcome.errors.contains("contexts.toml"),
        "{}",
        outcome.errors
    );
}

#[tokio::test]
async fn init_join_and_replace_ingress_use_the_local_socket() {
    let work_dir = tempfile::tempdir().unwrap();
    let socket = work_dir.path().join("agent.sock");
    Fake::default().serve_unix(&socket).await;
    let local = |words: &str| fleet(words, &[]).variable("FLEET_SOCKET", socket.to_str().unwrap());
    let init = local("node init --name a").run().await;
    assert!(
        init.output.contains("node            1 (a)\n"),
        "{}",
        init.output
    );
    assert!(
        init.output.contains("fleet node join 127.0.0.1:7400"),
        "{}",
        init.output
    );
    assert!(
        init.errors.contains("fleet cluster domain DOMAIN"),
        "{}",
        init.errors
    );
    assert_eq!(local("node init --domain localhost").run().await.errors, "");
    let joined = local("node join 10.0.0.1:7400 10.0.0.2:7400 --token fj1.token -o json")
        .run()
        .await;
    let joined: serde_json::Value = serde_json::from_str(&joined.output).unwrap();
    // The fake daemon returns the addresses that it received as the cluster id.
    assert_eq!(joined["cluster_id"], "10.0.0.1:7400+10.0.0.2:7400");
    let replaced = local("node replace-ingress").run().await;
    assert_eq!(
        replaced.output, "the new ingress listens\n",
        "{}",
        replaced.errors
    );
    let without_token = local("node join 10.0.0.1:7400").run().await;
    assert_eq!(without_token.exit, Exit::Usage);
    let by_variable = local("node join 10.0.0.1:7400")
        .variable("FLEET_JOIN_TOKEN", "fj1.token")
        .run()
        .await;
    assert_eq!(by_variable.exit, Exit::Done, "{}", by_variable.errors);
    let invalid = local("node join 10.0.0.1:7400 --token fj1.token --label zone")
        .run()
        .await;
    assert_eq!(invalid.exit, Exit::Usage);
}

#[tokio::test]
async fn only_a_cluster_with_a_trusted_ca_gets_requests() {
    let cluster = Fake::default();
    let address = cluster.serve().await;
    let without_fingerprint = fleet(LIST, &[&address])
        .without("FLEET_CA_FINGERPRINT")
        .run()
        .await;
    assert_eq!(without_fingerprint.exit, Exit::Usage);
    assert!(
        without_fingerprint.errors.contains("FLEET_CA_FINGERPRINT"),
        "{}",
        without_fingerprint.errors
    );
    let invalid = fleet(LIST, &[&address])
        .variable("FLEET_CA_FINGERPRINT", "abc")
        .run()
        .await;
    assert_eq!(invalid.exit, Exit::Usage);
    // With a different fingerprint, the client must not send any request.
    let mut other = fingerprint();
    let first = if other.starts_with('a') { "b" } else { "a" };
    other.replace_range(..1, first);
    let refused = fleet(LIST, &[&address])
        .variable("FLEET_CA_FINGERPRINT", &other)
        .run()
        .await;
    assert_eq!(refused.exit, Exit::Unreachable);
    assert!(
        refused.errors.contains("not a node of the cluster"),
        "{}",
        refused.errors
    );
    assert!(cluster.calls().is_empty());
    let with_both_fingerprints = fleet(LIST, &[&address])
        .variable(
            "FLEET_CA_FINGERPRINT",
            &format!("{other},{}", fingerprint()),
        )
        .run()
        .await;
    assert_eq!(
        with_both_fingerprints.exit,
        Exit::Done,
        "{}",
        with_both_fingerprints.errors
    );
}

#[tokio::test]
async fn version_help_and_completion_need_no_cluster() {
    let version = fleet("version -o json", &[]).run().await;
    assert!(version.output.contains(env!("CARGO_PKG_VERSION")));
    let help = fleet("help env load", &[]).run().await;
    assert_eq!((help.exit, help.errors.as_str()), (Exit::Done, ""));
    assert!(help.output.contains("<ENV> <RELEASE>"), "{}", help.output);
    for (shell, expected) in [
        ("bash", "complete -F _fleet fleet"),
        ("zsh", "#compdef fleet"),
        ("fish", "complete -c fleet"),
        ("elvish", "fleet;rollback"),
        ("powershell", "fleet;rollback"),
    ] {
        let script = fleet(&format!("completion {shell}"), &[]).run().await;
        assert!(script.output.contains(expected), "{shell}");
    }
    let without_command = fleet("", &[]).run().await;
    assert_eq!(without_command.exit, Exit::Done);
    assert!(
        without_command.output.contains("fleetd --dev"),
        "{}",
        without_command.output
    );
}
