//! SSH keys.

use fleet_proto::v1::{HostKeyResponse, SshKey};
use serde::Serialize;

use super::List;
use crate::output::{Block, Table, Time, escape};

#[derive(Debug, Serialize)]
pub(crate) struct KeyView {
    name: String,
    fingerprint: String,
    public_key: String,
    /// The key may run commands, copy files and forward ports.
    shell: bool,
    /// The key may be used for `git push`.
    push: bool,
    /// `None` means all environments.
    environments: Option<Vec<String>>,
    created: Time,
    user: String,
}

impl From<&SshKey> for KeyView {
    fn from(key: &SshKey) -> Self {
        Self {
            name: key.name.clone(),
            fingerprint: key.fingerprint.clone(),
            public_key: key.public_key.clone(),
            user: key.user.clone(),
            shell: key.shell,
            push: key.push,
            environments: (!key.all_environments).then(|| key.environments.clone()),
            created: Time(key.created),
        }
    }
}

impl KeyView {
    pub(crate) fn text(&self) -> String {
        let mut block = Block::default();
        block.row("name", &self.name);
        block.optional_row("user", &self.user);
        block.row("access", self.access());
        block.row("environments", self.environments());
        block.row("fingerprint", &self.fingerprint);
        block.row("created", self.created);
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

pub(crate) type KeyList = List<KeyView>;

impl KeyList {
    pub(crate) fn text(&self) -> String {
        Table::ruled(&self.0)
            .column("name", |key| &key.name)
            .column("access", KeyView::access)
            .column("environments", KeyView::environments)
            .column("fingerprint", |key| &key.fingerprint)
            .column("user", |key| &key.user)
            .only_if(self.0.iter().any(|key| !key.user.is_empty()))
            .render()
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
