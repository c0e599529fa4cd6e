//! What the cluster stores about problems (docs/reference/problems.md). `status::problems` finds them.

mod kinds;

use std::fmt;

use fleet_wire::Wire;

pub use self::kinds::{ProblemKind, Severity};
use super::Scope;
use crate::{Rejection, Time, ids::EnvironmentKey, rejection::Code, time::Millis};

/// The repeats of a problem within this time become one notification.
pub const MERGE_WINDOW: Millis = Millis::seconds(3_600);

const MAX_KEY_BYTES: usize = 512;

/// Names a problem, as in `down:shop/prod:web`. It outlives processes and releases.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub struct Key {
    #[wire(1)]
    pub environment: Option<EnvironmentKey>,
    /// The name of a [`ProblemKind`].
    #[wire(2)]
    pub kind: String,
    /// A node, service, resource or the like. It can be empty.
    #[wire(3)]
    pub subject: String,
}

/// A problem that has lasted for the delay of its kind. It is kept for [`MERGE_WINDOW`] after its end.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Incident {
    #[wire(1)]
    pub since: Time,
    /// The sequence number of the event that opened it.
    #[wire(2)]
    pub sequence: u64,
    #[wire(3)]
    pub ended: Option<Time>,
    /// It began while the previous one with its key was still kept.
    #[wire(4)]
    pub recurs: bool,
}

/// The outside monitor that the leader calls every minute.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Heartbeat {
    /// A secret.
    #[wire(1)]
    pub url: String,
    #[wire(2)]
    pub failure: Option<String>,
}

impl Key {
    #[must_use]
    pub fn new(kind: ProblemKind, environment: Option<&EnvironmentKey>, subject: &str) -> Self {
        Self {
            environment: environment.cloned(),
            kind: kind.as_str().to_owned(),
            subject: subject.to_owned(),
        }
    }

    /// # Errors
    /// If the text has another form than [`Display`](fmt::Display) writes, or an unknown kind.
    pub fn parse(text: &str) -> Result<Self, Rejection> {
        let invalid = || {
            let message = format!("{:?} is not the key of a problem", format!("{text:.80}"));
            Rejection::new(Code::InvalidValue, message).hint("copy one from: fleet problems")
        };
        let (kind, rest) = text.split_once(':').unwrap_or((text, ""));
        let kind = ProblemKind::parse(&kind.to_uppercase().replace('-', "_"));
        if kind == ProblemKind::Other
            || text.len() > MAX_KEY_BYTES
            || text.contains(char::is_control)
        {
            return Err(invalid());
        }
        let (scope, subject) = rest.split_once(':').unwrap_or((rest, ""));
        if !kind.is_of_environment() {
            return Ok(Self::new(kind, None, rest));
        }
        let environment = Scope::parse(scope).ok().and_then(|it| it.key());
        Ok(Self::new(
            kind,
            Some(&environment.ok_or_else(invalid)?),
            subject,
        ))
    }

    #[must_use]
    pub fn kind(&self) -> ProblemKind {
        ProblemKind::parse(&self.kind)
    }

    #[must_use]
    pub fn scope(&self) -> Scope {
        self.environment
            .as_ref()
            .map_or(Scope::CLUSTER, Scope::from)
    }

    /// A fixed text with names. Unlike the detail of a problem, it never quotes an app.
    #[must_use]
    pub fn title(&self) -> String {
        self.fill(self.kind().row().title)
    }

    /// Returns a command that helps, and that changes no data.
    #[must_use]
    pub fn remedy(&self) -> String {
        self.fill(self.kind().row().remedy)
    }

    /// Returns the section of the manual that explains it.
    #[must_use]
    pub fn guide(&self) -> String {
        format!(
            "docs/guides/troubleshooting.md#{}",
            self.kind().row().section
        )
    }

    fn fill(&self, template: &str) -> String {
        let flags = self.environment.as_ref().map(EnvironmentKey::flags);
        template
            .replace("{flags}", &flags.unwrap_or_default())
            .replace("{scope}", &self.scope().to_string())
            .replace("{subject}", &self.subject)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind.to_lowercase().replace('_', "-"))?;
        self.environment
            .iter()
            .try_for_each(|it| write!(f, ":{it}"))?;
        match self.subject.as_str() {
            "" => Ok(()),
            subject => write!(f, ":{subject}"),
        }
    }
}
