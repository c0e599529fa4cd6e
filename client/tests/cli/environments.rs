//! Commands for environments and variables.

use fleet_client::Exit;
use tonic::{Code, Status};

use crate::fake::{Fake, status};
use crate::run::fleet;

/// Scripts written for Anchor Fleet, a platform whose commands fleet accepts, match these messages.
#[tokio::test]
async fn load_and_activate_print_the_messages_of_anchor_fleet() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let transcript = [
        (
            "env prod load 8ef9d2f",
            "Release 8ef9d2f is now being loaded into environment prod\n",
        ),
        (
            "env load prod 8ef9d2f",
            "Release 8ef9d2f is now being loaded into environment prod\n",
        ),
        (
            "env prod activate 8ef9d2f",
            "Release 8ef9d2f is now being activated for environment prod\n",
        ),
        (
            "env activate prod 037205f",
            "Release 037205f is now being activated for environment prod\n",
        ),
    ];
    for (words, output) in transcript {
        let outcome = fleet(words, &[&address]).run().await;
        assert_eq!(
            (outcome.exit, outcome.output.as_str()),
            (Exit::Done, output),
            "{}",
            outcome.errors
        );
        assert_eq!(outcome.errors, "");
    }
    let calls = fake.calls();
    assert!(
        calls
            .iter()
            .all(|call| call.environment == "prod" && call.authorization == "Bearer secret")
    );
    let mut ids: Vec<_> = calls.iter().map(|call| call.request_id.clone()).collect();
    ids.sort();
    ids.dedup();
    assert_eq!(
        ids.len(),
        transcript.len(),
        "every command has its own request id"
    );
}

#[tokio::test]
async fn env_set_reads_arguments_and_stdin_and_prints_the_release_or_the_error() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let outcome = fleet("env set FOO=bar -a shop", &[&address]).run().await;
    assert_eq!(outcome.output, "Setting FOO... OK\nRelease: RCDEFGHIJK\n");
    assert_eq!(
        outcome.errors,
        "note: the newest release was never active\n"
    );
    let call = &fake.calls()[0];
    assert_eq!(
        (call.app.as_str(), call.argument.as_str()),
        ("shop", "FOO=bar")
    );

    let piped = fleet("env set -a shop", &[&address])
        .input("# no\nA=1\n\nB=x=y\n")
        .run()
        .await;
    assert_eq!(piped.output, "Setting A, B... OK\nRelease: RCDEFGHIJK\n");
    assert_eq!(fake.calls()[1].argument, "A=1 B=x=y");
    let both = fleet("env set --replace B=2 C=3 -a shop", &[&address]);
    both.input("A=1\nB=1\n").run().await;
    assert_eq!(fake.calls()[2].argument, "A=1 B=2 C=3");

    fake.fail_next(status(
        Code::InvalidArgument,
        "A has a space in its name",
        "BAD_NAME",
        "",
        &[],
    ));
    let refused = fleet("env set A=1 -a shop", &[&address]).run().await;
    assert_eq!(refused.exit, Exit::Usage);
    assert_eq!(refused.output, "Setting A... \n");
    assert_eq!(refused.errors, "error: A has a space in its name\n");
}

#[tokio::test]
async fn empty_malformed_or_oversized_input_changes_no_variable() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let oversized = "A=1\n".repeat((2 << 20) + 1);
    for input in ["", "# none\n", "A=1\nB='s3cret", &oversized] {
        let set = fleet("env set --replace -a shop", &[&address]);
        let refused = set.input(input).run().await;
        assert_eq!(refused.exit, Exit::Usage);
        assert!(!refused.errors.contains("s3cret"), "{}", refused.errors);
    }
    assert!(fake.calls().is_empty());
}

#[tokio::test]
async fn values_are_raw_in_pipes_and_escaped_on_terminals() {
    let address = Fake::default().serve().await;
    let piped = fleet("env get KEY -a shop", &[&address]).run().await;
    assert_eq!(piped.output, "a\x1b\nb\n");
    let all = fleet("env -a shop", &[&address]).run().await;
    assert_eq!(all.output, "FOO=bar\nKEY=\"a\x1b\\nb\"\n");
    let shown = fleet("env get KEY -a shop", &[&address])
        .terminal()
        .run()
        .await;
    assert_eq!(shown.output, "a\\x1b\\nb\n");
    let listed = fleet("env -a shop", &[&address]).terminal().run().await;
    assert_eq!(listed.output, "FOO=bar\nKEY=a\\x1b\\nb\n");
    assert_eq!(
        listed.errors,
        "(these are variables; environments: fleet env list)\n"
    );
    let unknown = fleet("env get FOOO -a shop", &[&address]).run().await;
    assert_eq!(unknown.exit, Exit::NotFound);
    assert_eq!(
        unknown.errors,
        "error: no variable FOOO in environment prod\nhint: did you mean: FOO\n"
    );
}

#[tokio::test]
async fn lists_read_all_pages_and_escape_names() {
    let address = Fake::default().serve().await;
    let outcome = fleet("env list -a shop", &[&address]).run().await;
    assert!(outcome.output.contains("\nprod "), "{}", outcome.output);
    assert!(
        outcome.output.contains("\nqa\\x1b[2J "),
        "{}",
        outcome.output
    );
    let json = fleet("env list -a shop -o json", &[&address]).run().await;
    let parsed: serde_json::Value = serde_json::from_str(&json.output).unwrap();
    assert_eq!(parsed[0]["name"], "prod");
    assert_eq!(parsed[1]["name"], "qa\x1b[2J");
    assert_eq!(parsed[1]["status"], "RUNNING");
}

#[tokio::test]
async fn destroy_prompts_for_the_name() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let destroy = || fleet("env destroy qa -a shop", &[&address]);
    let unconfirmed = destroy().input("prod\n").run().await;
    assert_eq!(unconfirmed.exit, Exit::Failed);
    assert!(
        unconfirmed.output.contains("name              qa\n"),
        "{}",
        unconfirmed.output
    );
    assert!(
        unconfirmed.errors.contains("not confirmed"),
        "{}",
        unconfirmed.errors
    );
    assert_eq!(
        destroy().run().await.exit,
        Exit::Failed,
        "an empty input is no confirmation"
    );
    assert!(fake.calls().iter().all(|call| call.method == "Describe"));

    let confirmed = destroy().input("qa\n").run().await;
    assert!(
        confirmed
            .output
            .ends_with("Environment qa is now being destroyed\n"),
        "{}",
        confirmed.output
    );
    let unprompted = fleet("env qa destroy --no-confirm -a shop", &[&address])
        .run()
        .await;
    assert_eq!(unprompted.output, "Environment qa is now being destroyed\n");
    let json = fleet("env destroy qa -a shop -o json", &[&address])
        .run()
        .await;
    assert_eq!(json.exit, Exit::Usage, "JSON output cannot prompt");
}

#[tokio::test]
async fn settings_are_sent_and_printed() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let table = [
        (
            "env guard prod 60",
            "New releases are now checked for 60 s in environment prod\n",
        ),
        (
            "env prod guard 0",
            "New releases are no longer checked after a deploy in environment prod\n",
        ),
        (
            "env autoscaling limits prod 2 10",
            "Autoscaling limits of environment prod are now 2 to 10\n",
        ),
        (
            "env prod recycling on",
            "Recycling is now ON for environment prod\n",
        ),
        (
            "env maintenance prod OFF",
            "Maintenance mode is now OFF for environment prod\n",
        ),
        (
            "env protected prod ON",
            "Protection is now ON for environment prod\n",
        ),
        (
            "env deactivate prod",
            "Release 8ef9d2f is now being deactivated in environment prod\n",
        ),
        (
            "env unload prod 8ef9d2f",
            "Release 8ef9d2f is now being unloaded from environment prod\n",
        ),
    ];
    for (words, output) in table {
        let outcome = fleet(words, &[&address])
            .variable("FLEET_APP", "shop")
            .run()
            .await;
        assert_eq!(outcome.output, output, "{words}: {}", outcome.errors);
    }
    fleet(
        "env autoscaling desired prod 037205f 4 -a shop",
        &[&address],
    )
    .run()
    .await;
    fleet("env autoscaling desired 4 -e prod -a shop", &[&address])
        .run()
        .await;
    let calls = fake.calls();
    let counts: Vec<_> = calls
        .iter()
        .rev()
        .take(2)
        .map(|call| call.argument.clone())
        .collect();
    // The fake records `RELEASE*COUNT`.
    assert_eq!(counts, ["*4", "037205f*4"]);
}

#[tokio::test]
async fn the_app_comes_from_the_flag_the_variable_or_the_directory() {
    let fake = Fake::default();
    fake.script.lock().unwrap().apps = vec!["shop".to_owned()];
    let address = fake.serve().await;
    let work_dir = tempfile::tempdir().unwrap();
    let directory = work_dir.path().join("shop");
    std::fs::create_dir(&directory).unwrap();
    let load = || fleet("env load prod 8ef9d2f", &[&address]);
    load().directory(&directory).run().await;
    load().directory(work_dir.path()).run().await;
    load()
        .directory(&directory)
        .variable("FLEET_APP", "other")
        .run()
        .await;
    fleet("env load prod 8ef9d2f -a third", &[&address])
        .variable("FLEET_APP", "other")
        .run()
        .await;
    let apps: Vec<_> = fake.calls().iter().map(|call| call.app.clone()).collect();
    assert_eq!(apps, ["shop", "", "other", "third"]);
}

#[tokio::test]
async fn an_app_directory_may_be_named_like_a_verb_or_a_commit() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let work_dir = tempfile::tempdir().unwrap();
    let long = "shop-".repeat(12) + "one";
    let names = ["cache", "cafe1234", long.as_str()];
    for name in names {
        fake.script.lock().unwrap().apps.push(name.to_owned());
        let directory = work_dir.path().join(name);
        std::fs::create_dir(&directory).unwrap();
        let load = fleet("env load prod 8ef9d2f", &[&address]);
        load.directory(&directory).run().await;
    }
    let apps: Vec<_> = fake.calls().iter().map(|call| call.app.clone()).collect();
    assert_eq!(apps, names);
}

#[tokio::test]
async fn an_unconfirmed_app_deletion_suggests_the_yes_flag() {
    let fake = Fake::default();
    fake.script.lock().unwrap().apps = vec!["shop".to_owned()];
    let address = fake.serve().await;
    let prompted = fleet("apps delete shop", &[&address]).run().await;
    assert_eq!(prompted.exit, Exit::Failed);
    assert!(prompted.output.contains("shop"), "{}", prompted.output);
    assert!(prompted.errors.contains("--yes"), "{}", prompted.errors);
    let json = fleet("apps delete shop -o json", &[&address]).run().await;
    assert_eq!((json.exit, json.output.as_str()), (Exit::Usage, ""));
}

#[tokio::test]
async fn server_errors_are_printed_with_any_hint_and_set_the_exit_code() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let table = [
        (
            status(
                Code::NotFound,
                "no environment prd",
                "UNKNOWN_ENVIRONMENT",
                "",
                &["prod"],
            ),
            Exit::NotFound,
            "error: no environment prd\nhint: did you mean: prod\n",
        ),
        (
            status(
                Code::FailedPrecondition,
                "release 8ef9d2f is not loaded in environment prod",
                "NOT_LOADED",
                "load it first: fleet env prod load 8ef9d2f",
                &[],
            ),
            Exit::Refused,
            "error: release 8ef9d2f is not loaded in environment prod\n\
             hint: load it first: fleet env prod load 8ef9d2f\n",
        ),
        (
            status(
                Code::FailedPrecondition,
                "8ef is ambiguous",
                "AMBIGUOUS",
                "",
                &["8ef9d2f", "8ef1111"],
            ),
            Exit::Refused,
            "error: 8ef is ambiguous\nhint: it could be: 8ef9d2f, 8ef1111\n",
        ),
        (
            Status::internal("oops \x1b[2J"),
            Exit::Failed,
            "error: oops \\x1b[2J\n",
        ),
    ];
    for (refusal, exit, errors) in table {
        fake.fail_next(refusal);
        let outcome = fleet("env activate prod 8ef9d2f -a shop", &[&address])
            .run()
            .await;
        assert_eq!((outcome.exit, outcome.errors.as_str()), (exit, errors));
        assert_eq!(outcome.output, "");
    }
    fake.fail_next(status(
        Code::Aborted,
        "rollout 7 is under way",
        "BUSY",
        "wait",
        &["7"],
    ));
    let json = fleet("env activate prod 8ef9d2f -a shop -o json", &[&address])
        .run()
        .await;
    let error: serde_json::Value = serde_json::from_str(&json.errors).unwrap();
    assert_eq!(error["error"]["exit_code"], 3);
    assert_eq!(error["error"]["reason"], "BUSY");
    assert_eq!(error["error"]["candidates"][0], "7");
}

#[tokio::test]
async fn usage_errors_send_no_request() {
    for (words, errors) in [
        (
            "env load 8ef9d2f",
            "error: \"8ef9d2f\" cannot be the name of an environment\n",
        ),
        (
            "report billing",
            "error: fleet has no \"report billing\": billing does not apply to your own machines\n",
        ),
        (
            "env destory prod",
            "error: \"env\" has no verb \"destory\"\nhint: did you mean: fleet env destroy prod\n",
        ),
        (
            "env create qa --sql-scripts a b",
            "error: SQL scripts run only in a clone\n",
        ),
    ] {
        // There is no address, so any request would fail as unreachable.
        let outcome = fleet(words, &[]).run().await;
        assert_eq!(outcome.exit, Exit::Usage, "{words}: {}", outcome.errors);
        assert!(outcome.errors.starts_with(errors), "{}", outcome.errors);
    }
}

#[tokio::test]
async fn usage_errors_are_json_with_output_json() {
    // fleet's own parser refuses the first command, and clap the second.
    for words in ["env destory prod", "ps --bogus"] {
        for flag in ["-o json", "-ojson", "--output json", "--output=json"] {
            let outcome = fleet(&format!("{words} {flag}"), &[]).run().await;
            assert_eq!(outcome.exit, Exit::Usage, "{words} {flag}");
            let error: serde_json::Value = serde_json::from_str(&outcome.errors).unwrap();
            assert_eq!(error["error"]["exit_code"], 2, "{}", outcome.errors);
            assert_eq!(error["error"]["reason"], "USAGE");
        }
    }
    let text = fleet("ps --bogus", &[]).run().await;
    assert!(text.errors.starts_with("error: "), "{}", text.errors);
}
