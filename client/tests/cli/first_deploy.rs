//! What `fleet deploy` offers to create on a terminal.

use fleet_client::Exit;
use fleet_proto::v1::ProgressOutcome;

use crate::fake::{Fake, status};
use crate::run::{FleetCommand, fleet};
use crate::transcript::final_line;

const CODE: &[(&str, &str)] = &[
    ("requirements.txt", "flask\ngunicorn\n"),
    ("app.py", "from flask import Flask\napp = Flask(__name__)\n"),
];
const MANIFEST: &str = "app: shop\nservices: {web: {command: ./serve, port: 80}}";

/// A directory `My_Shop`, and a cluster without apps.
struct Laptop {
    home: tempfile::TempDir,
    fake: Fake,
    address: String,
}

impl Laptop {
    async fn new(files: &[(&str, &str)]) -> Self {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("My_Shop");
        std::fs::create_dir(&directory).unwrap();
        for (name, text) in files {
            std::fs::write(directory.join(name), text).unwrap();
        }
        let fake = Fake::default();
        let build = vec![final_line(ProgressOutcome::Ok, "")];
        fake.script.lock().unwrap().progress_streams = [build].into();
        let address = fake.serve().await;
        Self {
            home,
            fake,
            address,
        }
    }

    fn deploy(&self, arguments: &str) -> FleetCommand {
        fleet(&format!("deploy --no-wait {arguments}"), &[&self.address])
            .directory(self.home.path().join("My_Shop"))
    }

    fn read(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(self.home.path().join("My_Shop").join(name)).ok()
    }

    /// Returns the apps, and the app of each build.
    fn created(&self) -> [Vec<String>; 2] {
        let script = self.fake.script.lock().unwrap();
        let builds = script.builds.iter().map(|it| it.app.clone());
        [script.apps.clone(), builds.collect()]
    }

    #[track_caller]
    fn assert_unchanged(&self) {
        assert!(self.created().iter().all(Vec::is_empty));
        assert_eq!(self.read("Dockerfile"), None);
    }
}

#[tokio::test]
async fn one_answer_creates_the_app_and_the_files_and_deploys() {
    let laptop = Laptop::new(CODE).await;
    let outcome = laptop.deploy("").answer("y\n").run().await;
    let question = "Create the app my-shop, write Dockerfile, .dockerignore, fleet.yml and deploy?";
    outcome.expect(Exit::Done, &["requirements.txt: Python", question]);
    assert_eq!(laptop.created(), [["my-shop"], ["my-shop"]]);
    assert!(laptop.read("fleet.yml").unwrap().contains("app: my-shop"));
    assert!(laptop.read("Dockerfile").is_some());
}

#[tokio::test]
async fn the_app_that_a_manifest_names_is_created() {
    let laptop = Laptop::new(&[("fleet.yml", MANIFEST)]).await;
    let outcome = laptop.deploy("").answer("YES\n").run().await;
    outcome.expect(Exit::Done, &["no app shop", "Create the app shop and"]);
    assert_eq!(laptop.created(), [["shop"], ["shop"]]);
    assert_eq!(laptop.read("fleet.yml").unwrap(), MANIFEST);
}

#[tokio::test]
async fn any_other_answer_changes_nothing() {
    let laptop = Laptop::new(CODE).await;
    for answer in ["n\n", "\n", "", "yep\n"] {
        let outcome = laptop.deploy("").answer(answer).run().await;
        outcome.expect(Exit::Failed, &["[y/N]", "nothing was done"]);
        laptop.assert_unchanged();
    }
}

#[tokio::test]
async fn scripts_and_deploys_that_would_still_fail_get_no_question() {
    let laptop = Laptop::new(CODE).await;
    let mut commands = vec![laptop.deploy("").input("y\n")];
    for arguments in [
        "--no-confirm",
        "-o json",
        "-e staging",
        "-a Shop",
        "-m other.yml",
    ] {
        commands.push(laptop.deploy(arguments).answer("y\n"));
    }
    let unknown = Laptop::new(&[("notes.txt", "")]).await;
    commands.push(unknown.deploy("").answer("y\n"));
    let below = Laptop::new(&[CODE, &[("../fleet.yml", MANIFEST)]].concat()).await;
    commands.push(below.deploy("").answer("y\n"));
    for command in commands {
        let outcome = command.run().await;
        assert_eq!(outcome.exit, Exit::Usage, "{outcome:?}");
        assert!(!outcome.errors.contains("[y/N]"), "{outcome:?}");
    }
    for laptop in [laptop, unknown, below] {
        laptop.assert_unchanged();
    }
}

#[tokio::test]
async fn generated_files_do_not_replace_an_app_that_has_builds() {
    let laptop = Laptop::new(CODE).await;
    laptop.fake.script.lock().unwrap().apps = vec!["shop".into()];
    let outcome = laptop.deploy("-a shop").answer("y\n").run().await;
    outcome.expect(Exit::Usage, &["run fleet init"]);
    assert_eq!(laptop.read("fleet.yml"), None);
}

#[tokio::test]
async fn no_file_is_written_if_the_app_is_refused() {
    let laptop = Laptop::new(CODE).await;
    let code = tonic::Code::PermissionDenied;
    let refusal = status(code, "may not create apps", "PERMISSION_DENIED", "", &[]);
    laptop.fake.fail_next(refusal);
    let outcome = laptop.deploy("").answer("y\n").run().await;
    outcome.expect(Exit::Refused, &["may not create apps"]);
    laptop.assert_unchanged();
}
