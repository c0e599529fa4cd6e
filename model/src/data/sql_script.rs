//! SQL scripts, which run in the database of a new clone before any service can use it.

mod template;

use std::sync::Arc;

use fleet_wire::Wire;

pub use self::template::Values;
use crate::{Rejection, ids::ResourceName, rejection::Code};

/// The maximum number of scripts of an app.
pub const MAX_SCRIPTS: usize = 50;
/// The maximum size of a script. A script must fit into one Raft log entry (512 KiB).
pub const MAX_SCRIPT_BYTES: usize = 256 << 10;
const MAX_NAME_BYTES: usize = 63;

/// A script of an app. Scripts run in the order of their names.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct SqlScript {
    #[wire(1)]
    pub name: String,
    /// The database to run in. `None`: the only SQL database of the clone.
    #[wire(2)]
    pub resource: Option<ResourceName>,
    /// SQL with template variables.
    #[wire(3)]
    pub text: Arc<str>,
}

impl SqlScript {
    /// # Errors
    /// If the name, the size or the template is invalid. The SQL itself is not checked.
    pub fn check(&self) -> Result<(), Rejection> {
        let name = &self.name;
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if name.len() > MAX_NAME_BYTES
            || !name.starts_with(|c: char| c.is_ascii_alphanumeric())
            || !name.chars().all(is_allowed)
        {
            let message = format!("{:?} cannot be the name of a script", format!("{name:.80}"));
            return Err(Rejection::new(Code::InvalidName, message).hint(format!(
                "up to {MAX_NAME_BYTES} letters, digits, -, _ and ., such as 10-clear-users"
            )));
        }
        if self.text.len() > MAX_SCRIPT_BYTES {
            let message = format!(
                "script {name} has {} bytes; the limit is {MAX_SCRIPT_BYTES}",
                self.text.len()
            );
            return Err(Rejection::new(Code::LimitReached, message)
                .hint("load large data with fleet resources import"));
        }
        let invalid = |what| Rejection::new(Code::InvalidValue, format!("script {name} {what}"));
        if self.text.trim().is_empty() {
            return Err(invalid("is empty"));
        }
        if self.text.contains('\0') {
            return Err(invalid("contains a NUL byte").hint("save the file as UTF-8"));
        }
        self.render(&Values::default()).map(drop)
    }

    /// Returns the SQL to run.
    ///
    /// # Errors
    /// If the template is invalid, or a value contains a character that could end an SQL string
    /// literal.
    pub fn render(&self, values: &Values<'_>) -> Result<String, Rejection> {
        template::render(&self.text, values).map_err(|error| {
            let message = format!("script {}, line {}: {}", self.name, error.line, error.what);
            Rejection::new(Code::InvalidValue, message).hint(template::SYNTAX)
        })
    }
}
