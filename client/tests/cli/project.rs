//! A test fixture: a git repository with an app, and a fake cluster to which commands upload it.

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
    /// Creates a repository whose latest commit has exactly these files, given as path and content.
    pub(crate) async fn new(files: &[(&str, &str)]) -> Self {
        let repository = Repository::new("one");
        repository.git(&["rm", "-q", "fleet.yml"]);
        repository.write(files);
        repository.commit();
        let fake = Fake::default();
        let address = fake.serve().await;
        Self {
            repository,
            fake,
            address,
        }
    }

    /// Returns the scripted responses and recorded requests of the fake cluster.
    pub(crate) fn script(&self) -> MutexGuard<'_, Script> {
        self.fake.script.lock().unwrap()
    }

    /// Returns a `fleet` command for the app `shop` that runs in the repository.
    pub(crate) fn command(&self, arguments: &str) -> FleetCommand {
        fleet(&format!("{arguments} -a shop"), &[&self.address]).directory(self.repository.path())
    }

    /// Runs `fleet release create` with the space-separated `arguments`.
    pub(crate) async fn create_release(&self, arguments: &str) -> Outcome {
        self.create_release_in("", arguments).await
    }

    /// Like [`Self::create_release`], in a subdirectory of the repository.
    pub(crate) async fn create_release_in(&self, directory: &str, arguments: &str) -> Outcome {
        let command = self.command(&format!("release create {arguments} --no-wait"));
        command
            .directory(self.repository.path().join(directory))
            .run()
            .await
    }

    /// Returns the files in the archive of the last build. Each path maps to its content, or to `->
    /// TARGET` for a symbolic link.
    pub(crate) fn uploaded_files(&self) -> BTreeMap<String, String> {
        let script = self.script();
        let digest = &script.builds.last().unwrap().sha256;
        let (_, tar) = script.blobs.iter().find(|blob| blob.0 == *digest).unwrap();
        let mut entries = BTreeMap::new();
        for entry in tar::Archive::new(tar.as_slice()).entries().unwrap() {
            let mut entry = entry.unwrap();
            let target = entry.link_name().unwrap();
            let mut text = target.map_or(String::new(), |path| format!("-> {}", path.display()));
            entry.read_to_string(&mut text).unwrap();
            entries.insert(entry.path().unwrap().display().to_string(), text);
        }
        entries
    }

    /// Creates a release and returns the uploaded paths, separated by spaces.
    pub(crate) async fn packed_paths(&self, arguments: &str) -> String {
        self.create_release(arguments).await.expect(Exit::Done, &[]);
        self.uploaded_files()
            .into_keys()
            .collect::<Vec<_>>()
            .join(" ")
    }
}
