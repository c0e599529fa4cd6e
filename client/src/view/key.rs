//! SSH keys.

use fleet_proto::v1::{HostKeyResponse, SshKey};
use serde::Serialize;

use super::left;
use crate::output::{Block, Columns, escape, rfc3339, stamp};

#[derive(Debug, Serialize)]
pub(crate) struct KeyView {
    name: String,
    fingerprint: String,
    public_key: String,
    shell: bool,
    push: bool,
    /// `None` means all environments.
    environments: Option<Vec<String>>,
    created: Option<String>,
    #[serde(skip)]
    created_text: String,
}

impl KeyView {
    pub(crate) fn new(key: SshKey) -> Self {
        Self {
            name: key.name,
            fingerprint: key.fingerprint,
            public_key: key.public_key,
            shell: key.shell,
            push: key.push,
            environments: (!key.all_environments).then_some(key.environments),
            created: rfc3339(key.created.as_ref()),
            created_text: stamp(key.created.as_ref()),
        }
    }

    pub(crate) fn text(&self) -> String {
        let mut block = Block::default();
        block.row("name", &self.name);
        block.row("access", self.access());
        block.row("environments", self.environments());
        block.row("fingerprint", &self.fingerprint);
        block.row("created", &self.created_text);
        format!("{}\n{}\n", block.render(), escape(&self.public_key))
    }

    fn access(&self) -> &'static str {
        match (self.shell, self.push) {
            (true, true) => "shell,push",
            (true, false) => "shell",
            (false, true) => "push",
            (false, false) => "none",
        }
    }

    fn environments(&self) -> String {
        match self.environments.as_deref() {
            None => "all".to_owned(),
            Some([]) => "none".to_owned(),
            Some(environments) => environments.join(","),
        }
    }
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct KeyList(Vec<KeyView>);

impl KeyList {
    pub(crate) fn new(keys: Vec<SshKey>) -> Self {
        Self(keys.into_iter().map(KeyView::new).collect())
    }

    pub(crate) fn text(&self) -> String {
        let mut table = Columns::new(&left(["name", "access", "environments", "fingerprint"]));
        for key in &self.0 {
            table.row(vec![
                key.name.clone(),
                key.access().to_owned(),
                key.environments(),
                key.fingerprint.clone(),
            ]);
        }
        table.render()
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct HostKey {
    public_key: String,
    fingerprint: String,
}

impl HostKey {
    pub(crate) fn new(key: HostKeyResponse) -> Self {
        Self {
            public_key: key.public_key,
            fingerprint: key.fingerprint,
        }
    }

    /// Returns text that is valid in `known_hosts` after a host name. The fingerprint is the
    /// comment.
    pub(crate) fn text(&self) -> String {
        format!(
            "{} {}\n",
            escape(&self.public_key),
            escape(&self.fingerprint)
        )
    }
}
