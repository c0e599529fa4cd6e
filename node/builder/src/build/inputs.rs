//! The files and options that buildah and Docker both take.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;

use super::mounts;
use crate::error::{Error, WithPath as _};
use crate::{Dockerfile, Job};

const MAX_TEXT_BYTES: u64 = 1 << 20;
pub(super) const LOGINS_FILE: &str = "config.json";
pub(super) const IGNORE_FILE: &str = "Dockerfile.dockerignore";

pub(super) struct Inputs<'a> {
    pub job: &'a Job,
    pub spec: &'a Dockerfile,
    /// The content of the Dockerfile.
    pub text: String,
    /// A tmpfs for the input files. They contain secrets and passwords, so it is mounted in a
    /// namespace that only this build can see.
    pub directory: PathBuf,
}

impl<'a> Inputs<'a> {
    pub(super) fn write(job: &'a Job, spec: &'a Dockerfile, text: String) -> Result<Self, Error> {
        spec.args
            .keys()
            .chain(spec.secrets.keys())
            .try_for_each(|name| check_name(name))?;
        let directory = job.output.join("inputs");
        mounts::tmpfs(&directory)?;
        let inputs = Self {
            job,
            spec,
            text,
            directory,
        };
        inputs.add_file(LOGINS_FILE, &logins(job))?;
        for (name, value) in &spec.secrets {
            inputs.add_file(&format!("secret-{name}"), value)?;
        }
        Ok(inputs)
    }

    pub(super) fn add_file(&self, name: &str, content: &str) -> Result<(), Error> {
        let path = self.directory.join(name);
        fs::write(&path, content).with_path(path)
    }

    /// Adds the Dockerfile with this `text`, its ignore rules, the secrets and the context to a
    /// `build` command. `secret_id` gets the name and the value of each secret.
    pub(super) fn complete(
        &self,
        command: &mut Command,
        text: &str,
        ignore_rules: &str,
        context: &Path,
        secret_id: fn(&str, &str) -> String,
    ) -> Result<(), Error> {
        self.add_file("Dockerfile", text)?;
        self.add_file(IGNORE_FILE, ignore_rules)?;
        command.args(["--network=host", "--file"]);
        command.arg(self.directory.join("Dockerfile"));
        let directory = self.directory.display();
        for (name, value) in &self.spec.secrets {
            let id = secret_id(name, value);
            command.arg(format!("--secret=id={id},src={directory}/secret-{name}"));
        }
        command.args(self.spec.no_cache.then_some("--no-cache"));
        command.arg(context);
        Ok(())
    }
}

fn check_name(name: &str) -> Result<(), Error> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    if (1..=200).contains(&name.len()) && name.chars().all(allowed) {
        return Ok(());
    }
    Err(Error::InvalidInput(format!(
        "{name:?} is not a valid name for a build argument or secret; use 1 to 200 letters, digits, '_', '-' and '.'"
    )))
}

/// Returns a path for messages: relative to the build context, or else to the closest parent of the
/// context that contains it.
pub(super) fn display_name(spec: &Dockerfile, path: &Path) -> String {
    let relative = spec
        .context
        .ancestors()
        .find_map(|base| path.strip_prefix(base).ok());
    relative.unwrap_or(path).display().to_string()
}

/// Reads a file, without its byte order mark and with LF line ends.
pub(super) fn read_text(spec: &Dockerfile, path: &Path) -> Result<String, Error> {
    let invalid = |problem| Error::InvalidInput(format!("{} {problem}", display_name(spec, path)));
    if !path.is_file() {
        return Err(invalid(
            "is missing or not a file; check `build` in the manifest",
        ));
    }
    if path.metadata().with_path(path)?.len() > MAX_TEXT_BYTES {
        return Err(invalid("is larger than 1 MiB; shorten it"));
    }
    let bytes = fs::read(path).with_path(path)?;
    // UTF-16 without a byte order mark is valid UTF-8, with a NUL after each letter.
    let text = fleet_manifest::text::decode_lossy(&bytes);
    if text.contains('\0') {
        return Err(invalid("is not UTF-8 text; save it as UTF-8"));
    }
    Ok(text.replace("\r\n", "\n"))
}

/// The path and the content of the ignore file that applies.
pub(super) fn ignore_file(spec: &Dockerfile) -> Result<Option<(PathBuf, String)>, Error> {
    let candidates = [
        spec.file.with_added_extension("dockerignore"),
        spec.context.join(".dockerignore"),
    ];
    let file = candidates.into_iter().find(|path| path.is_file());
    file.map(|path| read_text(spec, &path).map(|text| (path, text)))
        .transpose()
}

/// The logins in the format of Docker's `config.json`.
fn logins(job: &Job) -> String {
    let entries = job.registries.iter().filter_map(|registry| {
        let (user, password) = registry.login.as_ref()?;
        let key = match registry.server.as_str() {
            "docker.io" => "https://index.docker.io/v1/",
            other => other,
        };
        let auth = BASE64_STANDARD.encode(format!("{user}:{password}"));
        Some((key.to_owned(), json!({ "auth": auth })))
    });
    json!({ "auths": entries.collect::<serde_json::Map<_, _>>() }).to_string()
}
