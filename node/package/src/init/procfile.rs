//! Reads a Procfile: one `NAME: COMMAND` per line.

use crate::error::{Error, Result};

/// The longest name of a service.
const MAX_NAME: usize = 31;

pub(super) struct Process {
    /// A valid service name.
    pub(super) name: String,
    pub(super) command: String,
}

pub(super) fn parse(text: &str) -> Result<Vec<Process>> {
    let mut processes: Vec<Process> = Vec::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let invalid = |problem: &str| {
            Error::failed(format!("Procfile: line {number}: {problem}"))
                .hint("write one process per line, as in: web: ./server --port $PORT")
        };
        let (name, command) = line.split_once(':').ok_or_else(|| invalid("no colon"))?;
        // Heroku allows capitals and underscores, which host names cannot have.
        let name = name.trim().to_ascii_lowercase().replace('_', "-");
        let is_valid = name.starts_with(|c: char| c.is_ascii_lowercase())
            && !name.ends_with('-')
            && name.len() <= MAX_NAME
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        if !is_valid {
            return Err(invalid(&format!(
                "a name begins with a letter, and has up to {MAX_NAME} letters, digits and dashes; it must not end with a dash"
            )));
        }
        let command = command.trim().to_owned();
        if command.is_empty() {
            return Err(invalid("no command"));
        }
        if processes.iter().any(|process| process.name == name) {
            return Err(invalid(&format!("{name} is defined twice")));
        }
        processes.push(Process { name, command });
    }
    Ok(processes)
}
