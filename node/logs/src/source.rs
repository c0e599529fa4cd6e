//! The labels of a log line, which identify the process that wrote it.

use std::fmt;

/// The maximum length of one label. Valid names are shorter.
const MAX_FIELD: usize = 128;

/// The process that wrote a line. Its text form, with tabs between the fields, is stored on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Source<'a> {
    /// The id of the frontend or other process, such as that of `fleet run`. It is not a PID.
    pub process: u64,
    /// When the environment was created, in Unix milliseconds. It distinguishes the environment
    /// from a deleted one with the same name. 0 for a process that was started under fleet 0.1.0.
    pub created_ms: u64,
    pub app: &'a str,
    pub environment: &'a str,
    pub release_id: &'a str,
    pub release_name: &'a str,
    pub service: &'a str,
    /// The name under which `fleet log list` shows the output of this kind of process: the name of
    /// the service, `run`, `timer-NAME`, `build` and so on.
    pub group: &'a str,
    /// Names the init command or hook that wrote the line, such as `init`. Empty for the main
    /// process.
    pub step: &'a str,
}

impl<'a> Source<'a> {
    /// Ignores further fields, which later versions may add.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<Self> {
        let mut fields = text.split('\t');
        Some(Self {
            process: fields.next()?.parse().ok()?,
            created_ms: fields.next()?.parse().ok()?,
            app: fields.next()?,
            environment: fields.next()?,
            release_id: fields.next()?,
            release_name: fields.next()?,
            service: fields.next()?,
            group: fields.next()?,
            step: fields.next()?,
        })
    }

    #[must_use]
    pub fn log_name(&self) -> Option<LogName> {
        LogName::new(self.app, self.environment)
    }
}

impl fmt::Display for Source<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\t{}", self.process, self.created_ms)?;
        for field in [
            self.app,
            self.environment,
            self.release_id,
            self.release_name,
            self.service,
            self.group,
            self.step,
        ] {
            write!(f, "\t{:.MAX_FIELD$}", field.replace(['\t', '\n'], " "))?;
        }
        Ok(())
    }
}

/// `APP.ENVIRONMENT`: names the log of an environment, and is safe as a file name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogName(String);

impl LogName {
    #[must_use]
    pub fn new(app: &str, environment: &str) -> Option<Self> {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let valid = |name: &str| (1..MAX_FIELD).contains(&name.len()) && name.bytes().all(allowed);
        (valid(app) && valid(environment)).then(|| Self(format!("{app}.{environment}")))
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (app, environment) = text.split_once('.')?;
        Self::new(app, environment)
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}
