//! `release create` from a git object, a directory and an archive.

use fleet_client::Exit;
use fleet_proto::v1::{ProgressLine, ProgressOutcome};
use sha2::{Digest as _, Sha256};
use tonic::{Code, Status};

use crate::fake::{Fake, status};
use crate::repository::Repository;
use crate::run::fleet;
use crate::transcript::final_line;

/// Returns the paths in an archive.
pub(crate) fn archive_paths(tar: &[u8]) -> Vec<String> {
    let mut archive = tar::Archive::new(tar);
    let entries = archive.entries().unwrap().map(Result::unwrap);
    entries
        .map(|entry| entry.path().unwrap().display().to_string())
        .collect()
}

#[tokio::test]
async fn a_git_object_is_uploaded_only_once() {
    let repository = Repository::new("Sell things\n\nMore.");
    let hash = repository.head();
    std::fs::write(repository.path().join("uncommitted"), "x").unwrap();
    let fake = Fake::default();
    let address = fake.serve().await;
    // `one` is a tag.
    let create =
        || fleet("release create one --no-wait -a shop", &[&address]).directory(repository.path());
    let outcome = create().run().await;
    assert_eq!(outcome.exit, Exit::Done, "{}", outcome.errors);
    assert_eq!(
        outcome.output,
        format!("Release {} is now being created\n", &hash[..7])
    );
    assert!(
        outcome
            .errors
            .starts_with("Packaging source... OK\nUploading source... OK, "),
        "{}",
        outcome.errors
    );
    let again = create().run().await;
    assert!(
        again
            .errors
            .ends_with("Uploading source... OK, already there\n"),
        "{}",
        again.errors
    );

    let script = fake.script.lock().unwrap();
    assert_eq!(script.blobs.len(), 1, "the same content is uploaded once");
    let (sha256, bytes) = &script.blobs[0];
    let digest: String = Sha256::digest(bytes)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    assert_eq!(*sha256, digest);
    assert_eq!(archive_paths(bytes), ["pax_global_header", "fleet.yml"]);
    let build = &script.builds[0];
    assert_eq!(
        (build.name.as_str(), build.commit.as_str()),
        (&hash[..7], hash.as_str())
    );
    assert_eq!(
        (build.message.as_str(), build.app.as_str()),
        ("Sell things", "shop")
    );
}

#[tokio::test]
async fn a_directory_and_an_archive_become_releases() {
    let work_dir = tempfile::tempdir().unwrap();
    let directory = work_dir.path().join("src");
    std::fs::create_dir(&directory).unwrap();
    // More than one upload chunk, and not a whole number of them.
    let content: Vec<u8> = (0..700_001_u32).map(|i| (i % 251) as u8).collect();
    std::fs::write(directory.join("data"), &content).unwrap();
    std::fs::write(directory.join("fleet.yml"), "services: {}").unwrap();
    let fake = Fake::default();
    let address = fake.serve().await;
    let words = "release create ./src -m first --no-wait -a shop";
    let outcome = fleet(words, &[&address])
        .directory(work_dir.path())
        .run()
        .await;
    assert_eq!(outcome.exit, Exit::Done, "{}", outcome.errors);
    let (sha256, bytes) = fake.script.lock().unwrap().blobs[0].clone();
    assert_eq!(
        outcome.output,
        format!("Release {} is now being created\n", &sha256[..7])
    );
    assert_eq!(archive_paths(&bytes), ["data", "fleet.yml"]);

    std::fs::write(work_dir.path().join("app.tar"), &bytes).unwrap();
    let words = "release create app.tar --name 0a1b2c3 --no-wait -a shop";
    let outcome = fleet(words, &[&address])
        .directory(work_dir.path())
        .run()
        .await;
    assert_eq!(
        outcome.output, "Release 0a1b2c3 is now being created\n",
        "{}",
        outcome.errors
    );
    let script = fake.script.lock().unwrap();
    assert_eq!(
        script.blobs.len(),
        1,
        "the archive has the same digest as the directory"
    );
    assert_eq!(
        (
            script.builds[0].message.as_str(),
            script.builds[1].message.as_str()
        ),
        ("first", "")
    );
}

#[tokio::test]
async fn create_waits_for_the_build_and_reports_its_failure() {
    let repository = Repository::new("Sell things\n\nMore.");
    let fake = Fake::default();
    fake.script
        .lock()
        .unwrap()
        .progress_streams
        .push_back(vec![ProgressLine {
            text: "the archive has an entry ../x".to_owned(),
            r#final: true,
            outcome: ProgressOutcome::Failed.into(),
            ..Default::default()
        }]);
    let address = fake.serve().await;
    let create = fleet("release create HEAD -a shop", &[&address]).directory(repository.path());
    let outcome = create.run().await;
    assert_eq!(outcome.exit, Exit::Failed);
    assert!(
        outcome
            .errors
            .ends_with("error: the archive has an entry ../x\n"),
        "{}",
        outcome.errors
    );
}

#[tokio::test]
async fn an_upload_fails_over_and_a_rejected_archive_is_a_usage_error() {
    let repository = Repository::new("Sell things\n\nMore.");
    let (first, second) = (Fake::default(), Fake::default());
    first.fail_next(Status::unavailable("the disk is full"));
    let (one, two) = (first.serve().await, second.serve().await);
    let create = |addresses: &[&str]| {
        fleet("release create HEAD --no-wait -a shop", addresses).directory(repository.path())
    };
    let outcome = create(&[&one, &two]).run().await;
    assert_eq!(outcome.exit, Exit::Done, "{}", outcome.errors);
    assert_eq!(second.script.lock().unwrap().blobs.len(), 1);

    let refusing = Fake::default();
    refusing.fail_next(status(
        Code::InvalidArgument,
        "entry ../x leaves the archive",
        "BAD_ARCHIVE",
        "",
        &[],
    ));
    let outcome = create(&[&refusing.serve().await]).run().await;
    assert_eq!(outcome.exit, Exit::Usage);
    assert!(
        outcome
            .errors
            .ends_with("\nerror: entry ../x leaves the archive\n"),
        "{}",
        outcome.errors
    );
    assert!(refusing.script.lock().unwrap().builds.is_empty());
}

#[tokio::test]
async fn missing_and_ambiguous_sources_are_errors() {
    let repository = Repository::new("Sell things\n\nMore.");
    std::fs::create_dir(repository.path().join("one")).unwrap();
    std::fs::write(repository.path().join("notes.txt"), "x").unwrap();
    let create = |source: &str| {
        fleet(&format!("release create {source} -a shop"), &[])
            .directory(repository.path())
            .run()
    };
    let missing = create("0a1b2c3").await;
    assert_eq!(missing.exit, Exit::NotFound);
    assert!(missing.errors.contains("git fetch"), "{}", missing.errors);
    assert_eq!(create("notes.txt").await.exit, Exit::Usage);
    // `one` is both a Git tag and a directory.
    let ambiguous = create("one").await;
    assert_eq!(ambiguous.exit, Exit::Usage);
    assert!(ambiguous.errors.contains("./one"), "{}", ambiguous.errors);
}

#[tokio::test]
async fn errors_of_git_are_passed_on() {
    let repository = Repository::new("Sell things");
    let fake = Fake::default();
    fake.script.lock().unwrap().progress_streams =
        [vec![final_line(ProgressOutcome::Ok, "")]].into();
    let address = fake.serve().await;
    let as_other_user = |words: &str| {
        fleet(words, &[&address])
            .directory(repository.path())
            .variable("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")
            .variable("GIT_CONFIG_GLOBAL", "/dev/null")
            .variable("GIT_CONFIG_NOSYSTEM", "1")
            .process()
    };
    let mut release = as_other_user("release create HEAD -a shop");
    let refused = release.output().await.unwrap();
    let errors = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(1), "{errors}");
    assert!(errors.contains("dubious ownership"), "{errors}");
    assert!(errors.contains("hint: git config --global"), "{errors}");
    // Packing a directory does not need git, so its error is printed but not fatal.
    let built = as_other_user("build -a shop").output().await.unwrap();
    let errors = String::from_utf8(built.stderr).unwrap();
    assert!(built.status.success(), "{errors}");
    assert!(errors.contains("dubious ownership"), "{errors}");
}
