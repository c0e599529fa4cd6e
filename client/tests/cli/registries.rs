//! `fleet registries`: logins from arguments, stdin or Docker's config. No password is printed.

use fleet_client::Exit;

use crate::fake::Fake;
use crate::repository::Repository;
use crate::run::fleet;

fn logins(fake: &Fake) -> Vec<String> {
    let script = fake.script.lock().unwrap();
    let added = script.registries.iter();
    added
        .map(|r| format!("{} {} {}", r.server, r.username, r.password))
        .collect()
}

#[tokio::test]
async fn registries_are_added_listed_and_removed() {
    let fake = Fake::default();
    let address = fake.serve().await;
    let run = |words| fleet(words, &[&address]).input(" two\nlines \r\n").run();
    run("registry add a.test -u ann")
        .await
        .expect(Exit::Done, &[]);
    run("registries add b.test --mirror m1 --mirror m2 --insecure")
        .await
        .expect(Exit::Done, &[]);
    run("registries add c.test -u cy")
        .await
        .expect(Exit::Done, &[]);
    assert_eq!(
        logins(&fake),
        [
            "a.test ann  two\nlines ",
            "b.test  ",
            "c.test cy  two\nlines "
        ]
    );
    assert_eq!(fake.script.lock().unwrap().registries[0].insecure, None);

    run("registries remove c.test")
        .await
        .expect(Exit::Done, &[]);
    assert_eq!(
        run("registries").await.output,
        "SERVER  USERNAME  INSECURE  MIRRORS\n\
         a.test  ann       no\n\
         b.test            yes       m1, m2\n"
    );
    assert_eq!(
        run("registries -o json").await.json()[1]["mirrors"][1],
        "m2"
    );
}

#[tokio::test]
async fn incomplete_logins_are_refused() {
    let fake = Fake::default();
    let address = fake.serve().await;
    for words in [
        "",
        "a.test -u ann",
        "a.test --username=",
        "a.test --docker-config",
    ] {
        let outcome = fleet(&format!("registries add {words}"), &[&address])
            .run()
            .await;
        outcome.expect(Exit::Usage, &[]);
    }
    assert!(logins(&fake).is_empty());
}

#[tokio::test]
async fn logins_are_imported_from_docker() {
    let home = Repository::new("one");
    let config = r#"{"auths": {
        "a.test": {"auth": "YW5uOnA6dw=="}, "a.test/access-token": {"auth": "YW5uOnA6dw=="},
        "b.test": {"username": "bo", "password": "pw"},
        "bad.test": {"auth": "?"}, "token.test": {"auth": "YW5uOnA6dw==", "identitytoken": "t"}},
        "credHelpers": {"c.test": "shell", "gone.test": "gone"}}"#;
    home.write(&[
        (".docker/config.json", config),
        (
            "get",
            r#"read s; echo "{\"Username\": \"cy\", \"Secret\": \"of-$s\"}""#,
        ),
        ("broken.json", r#"{"auths": {"a.test": "s3cret"}}"#),
        ("empty.json", "\u{feff}{}"),
    ]);
    // The credential helper is a link to `sh`, which runs the script `get`. Executing a freshly
    // written script directly can fail with ETXTBSY.
    home.link("docker-credential-shell", "/bin/sh");
    let fake = Fake::default();
    let address = fake.serve().await;
    let add = |words| {
        fleet(
            &format!("registries add --docker-config {words}"),
            &[&address],
        )
        .directory(home.path())
    };
    let mut command = add("-o json").process();
    command
        .env("HOME", home.path())
        .env("PATH", home.path())
        .env_remove("DOCKER_CONFIG");
    let output = command.output().await.unwrap();
    assert_eq!(
        logins(&fake),
        ["a.test ann p:w", "b.test bo pw", "c.test cy of-c.test"]
    );
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(json["notices"].as_array().unwrap().len(), 3, "{json}");

    let broken = add("broken.json").run().await;
    broken.expect(Exit::Failed, &["broken.json", "line 1"]);
    assert!(!broken.errors.contains("s3cret"));
    add("empty.json")
        .run()
        .await
        .expect(Exit::Failed, &["no usable login"]);
}
