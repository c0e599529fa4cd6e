//! `fleet resources` and `fleet database`. The commands that need a resource to be running are
//! tested in `cluster-tests`.

use std::fmt::Write as _;

use fleet_client::Exit;

use crate::fake::Fake;
use crate::project::Project;
use crate::run::fleet;

#[tokio::test]
async fn output_and_errors() {
    let address = Fake::default().serve().await;
    let directory = tempfile::tempdir().unwrap();
    let mut transcript = String::new();
    for words in [
        "resources",
        "resources -o wide",
        "resources info main",
        "resources info main -o json",
        "resources info cache",
        "resources info search",
        "resources url main",
        "resources url main -o json",
        "resources console search",
        "resources export main -o json",
        "resources export main -f /absent/main.sql",
        "resources import main -f /absent/main.sql",
        "resources import cache",
        "database connect qa",
        "database connect qa -e prod",
        "database reboot prod app",
        "database reboot qa reports",
    ] {
        let command = fleet(words, &[&address]).variable("FLEET_APP", "shop");
        let outcome = command.directory(directory.path()).run().await;
        let (output, errors, exit) = (outcome.output, outcome.errors, outcome.exit);
        writeln!(transcript, "$ fleet {words}\n{output}{errors}[{exit:?}]\n").unwrap();
    }
    insta::assert_snapshot!(transcript);
}

#[tokio::test]
async fn a_failed_export_leaves_the_earlier_file() {
    // The fake node does not implement the gRPC service Exec, so the export fails.
    let address = Fake::default().serve().await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("main.sql");
    std::fs::write(&path, "earlier").unwrap();
    let command = fleet("resources export -f main.sql -a shop main", &[&address]);
    let outcome = command.directory(directory.path()).run().await;
    assert_eq!(outcome.output, "Exporting resource data... failed\n");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "earlier");
    assert_eq!(directory.path().read_dir().unwrap().count(), 1);
}

#[tokio::test]
async fn destroy_is_confirmed_by_name_and_reboot_selects_the_sql_resource() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let run = |words, input| fleet(words, &[&address]).input(input).run();
    run("resources destroy cache", "yes\n")
        .await
        .expect(Exit::Failed, &["not confirmed"]);
    run("resources destroy cache -e qa", "cache\n")
        .await
        .expect(Exit::Done, &[]);
    run("database reboot prod", "")
        .await
        .expect(Exit::Done, &[]);
    let calls = fake.calls().into_iter();
    let calls = calls.map(|call| format!("{} {} {}", call.method, call.environment, call.argument));
    assert_eq!(
        Vec::from_iter(calls),
        ["Destroy qa cache", "Restart prod main"]
    );
}

#[tokio::test]
async fn add_edits_the_manifest_that_the_next_build_uploads() {
    let manifest = "services:\n  web:\n    build: {path: .., manifest: web/Dockerfile} # all\n";
    let project = Project::new(&[
        ("web/fleet.yml", manifest),
        ("web/Dockerfile", "FROM a"),
        ("lib/a", ""),
    ])
    .await;
    let add = async |words: &str| {
        let command = project.command(&format!("resources add {words}"));
        command
            .directory(project.repository.path().join("web"))
            .run()
            .await
    };
    let added = add("postgres").await.output;
    assert!(
        added.starts_with(
            "Added the resource database (postgres) to web/fleet.yml.\nweb gets DATABASE_URL, "
        ),
        "{added}"
    );
    let again: serde_json::Value =
        serde_json::from_str(&add("postgres -o json").await.output).unwrap();
    assert_eq!(
        (&again["changed"], &again["services"]["web"][0]),
        (&false.into(), &"DATABASE_URL".into())
    );
    assert_eq!(add("oracle").await.exit, Exit::Usage);

    project
        .create_release_in("web", ".")
        .await
        .expect(Exit::Done, &[]);
    let files = project.uploaded_files();
    assert!(
        files["fleet.yml"].contains("# all\n    resources: [database]\n")
            && files.contains_key("lib/a")
    );
    assert_eq!(project.script().builds[0].manifest_files, ["web/"]);
}
