//! `contexts.toml`, the user's list of clusters. It contains tokens, so it has mode 0600.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::failure::{Failure, Result};
use crate::invocation::Invocation;

/// The addresses and credentials of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    pub(crate) name: String,
    /// host:port of control nodes.
    pub(crate) addresses: Vec<String>,
    /// The operator's token.
    #[serde(default)]
    pub(crate) token: String,
    /// The fingerprints of the trusted CAs.
    #[serde(default)]
    pub(crate) ca_fingerprints: Vec<String>,
    /// The default app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) app: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    #[serde(default, rename = "context")]
    contexts: Vec<Context>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ContextsFile {
    path: Option<PathBuf>,
    content: Content,
}

impl ContextsFile {
    /// A missing file is treated as empty.
    pub(crate) fn read(invocation: &Invocation) -> Result<Self> {
        let Some(path) = path(invocation) else {
            return Ok(Self::default());
        };
        let content = match fs::read_to_string(&path) {
            Ok(text) => toml::from_str(&text).map_err(|error| {
                Failure::failed(format!("cannot parse {}: {error}", path.display()))
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Content::default(),
            Err(error) => return Err(Failure::unreadable(&path, &error)),
        };
        let path = Some(path);
        Ok(Self { path, content })
    }

    pub(crate) fn current(&self) -> Option<&str> {
        self.content.current.as_deref()
    }

    pub(crate) fn all(&self) -> &[Context] {
        &self.content.contexts
    }

    pub(crate) fn find(&self, name: &str) -> Result<&Context> {
        let found = self.all().iter().find(|context| context.name == name);
        found.ok_or_else(|| {
            let names = self.all().iter().map(|context| &context.name);
            Failure::not_found("UNKNOWN_CONTEXT", format!("no context {name}")).suggest(name, names)
        })
    }

    /// Adds or replaces a context. If the list was empty, it becomes the current one.
    pub(crate) fn put(&mut self, context: Context) {
        if self.content.contexts.is_empty() {
            self.content.current = Some(context.name.clone());
        }
        self.content
            .contexts
            .retain(|known| known.name != context.name);
        self.content.contexts.push(context);
        self.content.contexts.sort_by(|a, b| a.name.cmp(&b.name));
    }

    pub(crate) fn switch(&mut self, name: &str) -> Result {
        self.find(name)?;
        self.content.current = Some(name.to_owned());
        Ok(())
    }

    pub(crate) fn remove(&mut self, name: &str) -> Result {
        self.find(name)?;
        self.content.contexts.retain(|known| known.name != name);
        if self.current() == Some(name) {
            self.content.current = None;
        }
        Ok(())
    }

    /// Returns whether [`Self::write`] would change only the content. It would also replace a link or
    /// a read-only file, and under `sudo` take the file from its owner.
    pub(super) fn is_replaceable(&self) -> bool {
        let found = self.path.as_ref().and_then(|it| it.symlink_metadata().ok());
        found.is_some_and(|it| {
            it.is_file()
                && !it.permissions().readonly()
                && it.uid() == rustix::process::geteuid().as_raw()
        })
    }

    /// Replaces the file atomically.
    pub(crate) fn write(&self) -> Result {
        let path = self.path.as_deref().ok_or_else(|| {
            Failure::failed("cannot store contexts: neither XDG_CONFIG_HOME nor HOME is set")
        })?;
        write_private(path, &self.content).map_err(|error| Failure::unwritable(path, &error))
    }
}

fn write_private(path: &Path, content: &Content) -> io::Result<()> {
    let text = toml::to_string(content).map_err(io::Error::other)?;
    let directory = path.with_file_name("");
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&directory)?;
    // A temporary file has mode 0600.
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    Ok(file.into_temp_path().persist(path)?)
}

/// Returns the path of the file in `$XDG_CONFIG_HOME`, or else in `~/.config`.
fn path(invocation: &Invocation) -> Option<PathBuf> {
    let base = match invocation.variable("XDG_CONFIG_HOME") {
        Some(base) => PathBuf::from(base),
        None => Path::new(invocation.variable("HOME")?).join(".config"),
    };
    Some(base.join("fleet").join("contexts.toml"))
}
