//! A repository together with a fake cluster to release it to.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::sync::MutexGuard;

use fleet_client::Exit;

use crate::fake::{Fake, Script};
use crate::repository::Repository;
use crate::run::{FleetCommand, Outcome, fleet};

pub(crate) struct Project {
    pub(crate) repository: Repository,
    fake: Fake,
    address: String,
}

impl Project {
    /// Commits exactly these files.
    pub(crate) async fn new(files: &[(&str, &str)]) -> Self {
        let repository = Repository::new("one");
        repository.git(&["rm", "-q", "fleet.yml"]);
        repository.write(files);
        repository.commit();
        let fake = Fake::default();
        fake.script.lock().unwrap().check = Some(Default::default());
        let address = fake.serve().await;
        Self {
            repository,
            fake,
            address,
        }
    }

    pub(crate) fn script(&self) -> MutexGuard<'_, Script> {
        self.fake.script.lock().unwrap()
    }

    pub(crate) fn line(&self, words: &str) -> FleetCommand {
        fleet(&format!("{words} -a shop"), &[&self.address]).directory(self.repository.path())
    }

    pub(crate) async fn create(&self, words: &str) -> Outcome {
        self.create_in("", words).await
    }

    pub(crate) async fn create_in(&self, directory: &str, words: &str) -> Outcome {
        let line = self.line(&format!("release create {words} --no-wait"));
        line.directory(self.repository.path().join(directory))
            .run()
            .await
    }

    /// Returns the entries of the last build's artefact: the content, or `-> TARGET` for links.
    pub(crate) fn uploaded(&self) -> BTreeMap<String, String> {
        let script = self.script();
        let digest = &script.builds.last().unwrap().sha256;
        let (_, tar) = script.blobs.iter().find(|blob| blob.0 == *digest).unwrap();
        let mut entries = BTreeMap::new();
        for entry in tar::Archive::new(tar.as_slice()).entries().unwrap() {
            let mut entry = entry.unwrap();
            let target = entry.link_name().unwrap();
            let mut text = target.map_or(String::new(), |to| format!("-> {}", to.display()));
            entry.read_to_string(&mut text).unwrap();
            entries.insert(entry.path().unwrap().display().to_string(), text);
        }
        entries
    }

    /// Creates a release and returns the uploaded paths, separated by spaces.
    pub(crate) async fn paths(&self, words: &str) -> String {
        self.create(words).await.expect(Exit::Done, &[]);
        self.uploaded().into_keys().collect::<Vec<_>>().join(" ")
    }
}
