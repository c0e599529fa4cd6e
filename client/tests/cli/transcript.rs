//! Checks that the release commands print the same output as those of Convox, a platform whose
//! commands fleet accepts. The commands, their order and the ids come from Convox's documentation
//! about releases. Only the text of the `system/...` progress lines differs.

use fleet_client::Exit;
use fleet_proto::v1::{Instant, ProgressLine, ProgressOutcome};

use crate::fake::Fake;
use crate::repository::Repository;
use crate::run::fleet;

/// Returns the progress line for one step of a rollout, `second` seconds after a fixed start time.
pub(crate) fn step_line(second: u64, source: &str, text: &str) -> ProgressLine {
    ProgressLine {
        at: Some(Instant {
            unix_ms: 1_546_300_800_000 + second * 1_000,
        }),
        source: source.to_owned(),
        text: text.to_owned(),
        log_index: 40 + second,
        ..Default::default()
    }
}

pub(crate) fn final_line(outcome: ProgressOutcome, text: &str) -> ProgressLine {
    ProgressLine {
        text: text.to_owned(),
        r#final: true,
        outcome: outcome.into(),
        ..Default::default()
    }
}

fn promotion_lines(release: &str, frontend: &str) -> Vec<ProgressLine> {
    vec![
        step_line(49, "system/myapp", "Status: Running => Pending"),
        step_line(51, "system/web", &format!("Scaled up {release} to 1")),
        step_line(
            51,
            &format!("system/{frontend}"),
            "Placed on instance-0a1b2c3d4e5f",
        ),
        // The client must not print this line: it has no source, so it is a pending condition and
        // not a step.
        ProgressLine {
            text: format!("waiting for {frontend}"),
            waiting_for: vec![format!("waiting for {frontend}")],
            ..Default::default()
        },
        step_line(53, "system/myapp", "Status: Pending => Updating"),
        step_line(56, &format!("system/{frontend}"), "Started"),
        final_line(ProgressOutcome::Ok, "release is ACTIVE"),
    ]
}

#[tokio::test]
async fn release_commands_print_the_output_of_convox() {
    let fake = Fake::default();
    {
        let mut script = fake.script.lock().unwrap();
        let build_lines = vec![
            step_line(1, "build", "..."),
            final_line(ProgressOutcome::Ok, "release is AVAILABLE"),
        ];
        script.progress_streams = [
            build_lines,
            promotion_lines("RCDEFGHIJK", "web-f-7"),
            promotion_lines("RDEFGHIJKL", "web-f-9"),
        ]
        .into();
    }
    let address = fake.serve().await;
    let repository = Repository::new("my commit message");
    let mut transcript = String::new();
    for words in [
        "build -a myapp",
        "env set FOO=bar -a myapp",
        "releases -a myapp",
        "releases info RCDEFGHIJK -a myapp",
        "releases promote RCDEFGHIJK -a myapp",
        "releases manifest RCDEFGHIJK -a myapp",
        "releases rollback RBCDEFGHIJ -a myapp",
    ] {
        let outcome = fleet(words, &[&address])
            .directory(repository.path())
            .run()
            .await;
        assert_eq!(outcome.exit, Exit::Done, "{words}: {}", outcome.errors);
        transcript.push_str(&format!("$ fleet {words}\n{}\n", outcome.output));
    }
    insta::assert_snapshot!(transcript);

    let builds = fake.script.lock().unwrap().builds.clone();
    let hash = repository.head();
    let request = &builds[0];
    assert_eq!(request.name, &hash[..7]);
    assert_eq!(request.environment.as_deref(), Some(""));
    assert_eq!(
        request.description,
        Some(format!("build {} my commit message", &hash[..12]))
    );
}

#[tokio::test]
async fn build_uses_the_commit_only_for_a_clean_work_tree_and_prints_ids() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let repository = Repository::new("my commit message");
    std::fs::write(repository.path().join("new"), "x").unwrap();
    let build = |words: &str| {
        let stream = vec![final_line(ProgressOutcome::Ok, "")];
        fake.script
            .lock()
            .unwrap()
            .progress_streams
            .push_back(stream);
        fleet(words, &[&address]).directory(repository.path()).run()
    };
    build("build -a myapp").await;
    let with_id = build("build -a myapp -d -urgent --id").await;
    assert_eq!(
        with_id.output, "RBCDEFGHIJ\n",
        "standard output has only the id"
    );
    assert!(
        with_id.errors.contains("Build: BABCDEFGHI\n"),
        "{}",
        with_id.errors
    );
    std::fs::remove_file(repository.path().join("new")).unwrap();
    let json = build("build -a myapp -o json").await;
    let json: serde_json::Value = serde_json::from_str(&json.output).unwrap();
    assert_eq!(json["release_id"], "RBCDEFGHIJ");
    assert_eq!(json["build_id"], "BABCDEFGHI");

    let builds = fake.script.lock().unwrap().builds.clone();
    let descriptions: Vec<_> = builds.iter().map(|b| b.description.as_deref()).collect();
    let clean_description = format!("build {} my commit message", &repository.head()[..12]);
    assert_eq!(
        descriptions,
        [Some(""), Some("build -urgent"), Some(&*clean_description)]
    );
    assert_eq!(builds[0].name, builds[0].sha256[..7]);
}
