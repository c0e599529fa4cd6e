//! Shell completion. The completion scripts pass the typed command line to `fleet __complete`,
//! which prints the candidates.

mod names;
mod position;

use std::time::Duration;

use clap_complete::Shell;

use self::position::Position;
use crate::args::{Format, tree};
use crate::exit::Exit;
use crate::invocation::Invocation;
use crate::output::Console;
use crate::session::Session;
use fleet_package::is_shell_safe;

/// The command that the scripts call. The last of its arguments is the word under the cursor.
pub const COMPLETE: &str = "__complete";

/// Printed instead of candidates if the shell must complete a file name.
const FILES: &str = ":files";

/// The time limit for looking up names, such as those of apps or nodes. It is short, because the
/// shell is blocked meanwhile.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the script that `fleet completion` prints.
pub(crate) fn script(shell: Shell) -> String {
    match shell {
        Shell::Bash => include_str!("completion/fleet.bash").to_owned(),
        Shell::Zsh => include_str!("completion/fleet.zsh").to_owned(),
        Shell::Fish => include_str!("completion/fleet.fish").to_owned(),
        _ => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut tree(), "fleet", &mut script);
            String::from_utf8_lossy(&script).into_owned()
        }
    }
}

/// Prints one candidate per line, and never an error.
pub(crate) async fn run(words: &[String], mut invocation: Invocation) -> Exit {
    let position = Position::find(words);
    let console = Console::new(&mut invocation, Format::Text);
    let mut session = Session::new(position.globals, console, invocation);
    let mut candidates = position.words;
    if let Some(kind) = position.names {
        let names = tokio::time::timeout(TIMEOUT, names::list(&mut session, kind)).await;
        let names = names.ok().and_then(Result::ok).unwrap_or_default();
        // Bash inserts a candidate without quoting it.
        candidates.extend(names.into_iter().filter(|name| is_shell_safe(name)));
    }
    candidates.retain(|candidate| candidate.starts_with(&position.prefix));
    candidates.sort();
    candidates.dedup();
    let mut text = String::new();
    for candidate in &candidates {
        text.extend([&position.flag, candidate, "\n"]);
    }
    if position.files && candidates.is_empty() {
        text.extend([FILES, "\n"]);
    }
    let _ = session.console.write(&text);
    Exit::Done
}
