//! Rewrites a command line into the canonical word order that clap parses.
//!
//! fleet accepts the commands of two other platforms. `env` means environments in Anchor Fleet and
//! variables in Convox, and a name can stand before or after the verb. This module resolves that
//! without contacting a cluster, so the meaning of a line does not depend on which environments
//! exist. The result uses `envs` or `vars` instead of `env`, with global flags first and the verb
//! before the name.
//!
//! It also makes a form that works with one command work with all: synonyms, `off`, and `-e` in place
//! of an argument. These rules read the clap definitions, so they apply to new commands too.
//!
//! Invariants: [`canonical`] never panics, and it always returns an error for an unknown word, or
//! if a verb needs an environment and the line names none.

mod command;
mod environment;
mod error;
mod flags;
mod nouns;
mod positionals;
mod quote;
mod switches;
mod synonyms;
mod unsupported;
mod words;

#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;

pub use error::SyntaxError;
pub use nouns::ALIASES;
pub(crate) use words::is_app_name;
pub use words::{is_environment_name, is_release_reference};

pub(crate) use flags::needs_next_word;

pub(crate) use quote::quoted;

use flags::GlobalFlags;
use positionals::Line;

/// Returns the arguments (without the program name) in canonical order.
pub fn canonical(argv: &[String]) -> Result<Vec<String>, SyntaxError> {
    let (mut flags, rest) = GlobalFlags::extract(&command::separate(argv))?;
    let line = Line::new(rest);
    let words = match line.first() {
        None => line.into_tokens(),
        Some("help") => help(line, &flags)?,
        Some("env") => environment::dispatch(line.without_first(), &mut flags)?,
        Some("envs") => environment::verb_first(line.without_first(), &flags)?,
        Some(_) => nouns::dispatch(line, &flags)?,
    };
    let mut out = flags.into_tokens();
    out.extend(words);
    Ok(out)
}

/// Rewrites `help env load` to `env load --help`. `env` is not replaced, because the help describes
/// it as users type it. Other nouns (first words of a command) get their canonical names.
fn help(line: Line, flags: &GlobalFlags) -> Result<Vec<String>, SyntaxError> {
    let mut words = line.without_first().into_tokens();
    words.push("--help".to_owned());
    let line = Line::new(words);
    match line.first() {
        None => Ok(line.into_tokens()),
        Some("env" | "envs") => Ok(environment::with_listed_verb(line).into_tokens()),
        Some(_) => nouns::dispatch(line, flags),
    }
}
