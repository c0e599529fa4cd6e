//! The `fleet` command line as a library. The binary only calls [`run`].
//!
//! A command passes through `grammar` (word order), `args` (options and values), `commands`
//! (requests to the cluster), `connection` (retries and failover) and `view` (the response as text
//! or JSON). The cluster enforces its own rules; the client repeats only a few of those checks.
//!
//! The commands and their output are compatible with the command lines of two other deployment
//! platforms, Anchor Fleet and Convox, so that existing scripts keep working.

mod app_name;
pub mod args;
mod ci;
mod commands;
mod completion;
mod connection;
mod context;
mod daemon;
mod exit;
mod failure;
pub mod grammar;
mod help;
mod hints;
mod hosts;
mod invocation;
mod local_file;
mod narrowing;
mod nearest;
mod output;
mod progress;
mod session;
mod settings;
mod user;
mod view;
mod web;

use std::io::Write as _;

pub use completion::COMPLETE;
pub use exit::Exit;
pub use failure::Failure;
pub use invocation::Invocation;
pub use output::sparkline;

use args::{Format, Noun};
use output::Console;

/// Runs one command. `argv` does not include the program name.
pub async fn run(argv: &[String], mut invocation: Invocation) -> Exit {
    if let [first, words @ ..] = argv
        && first == COMPLETE
    {
        return Box::pin(completion::run(words, invocation)).await;
    }
    let words = match grammar::canonical(argv) {
        Ok(words) => words,
        Err(error) => {
            let mut failure = Failure::from(error);
            failure.hint = hints::hint(argv).or(failure.hint);
            Console::new(&mut invocation, requested_format(argv)).failure(&failure);
            return Exit::Usage;
        }
    };
    if let Some(page) = help::page(&words) {
        let written = invocation.stdout.write_all(page.as_bytes());
        return written.map_or(Exit::Failed, |()| Exit::Done);
    }
    // A line without a command, such as `fleet -a shop`, is detected by appending `status` and
    // parsing it. Such a line prints the status and, as text, suggests the next step.
    let with_status = args::parse(&[&words[..], &["status".to_owned()]].concat());
    let without_command = with_status
        .ok()
        .filter(|cli| matches!(cli.noun, Noun::Status(_)));
    let suggest_next_step = without_command
        .as_ref()
        .is_some_and(|cli| cli.globals.output != Format::Json);
    let cli = match without_command.map_or_else(|| args::parse(&words), Ok) {
        Ok(cli) => cli,
        Err(error) => return print_clap_error(&error, argv, &mut invocation),
    };
    let console = Console::new(&mut invocation, cli.globals.output);
    let mut session = session::Session::new(cli.globals, console, invocation);
    let result = match narrowing::check(&cli.noun, &session.globals) {
        Err(refusal) => Err(refusal),
        Ok(()) if suggest_next_step => Box::pin(commands::status_and_next_step(&mut session)).await,
        Ok(()) => commands::run(&mut session, cli.noun).await,
    };
    match session.finish(result).await {
        Ok(()) => Exit::Done,
        Err(failure) => {
            session.console.failure(&failure);
            failure.exit
        }
    }
}

/// Returns the output format of a command line that could not be parsed.
fn requested_format(argv: &[String]) -> Format {
    let is_joined_json_flag =
        |word: &String| matches!(word.as_str(), "-ojson" | "-o=json" | "--output=json");
    let is_separate_json_flag =
        |pair: &[String]| matches!(pair[0].as_str(), "-o" | "--output") && pair[1] == "json";
    if argv.iter().any(is_joined_json_flag) || argv.windows(2).any(is_separate_json_flag) {
        Format::Json
    } else {
        Format::Text
    }
}

/// Prints a help page to standard output, or a parse error to standard error.
fn print_clap_error(error: &clap::Error, argv: &[String], invocation: &mut Invocation) -> Exit {
    let (format, hint) = (requested_format(argv), hints::hint(argv));
    if error.use_stderr() && (format == Format::Json || hint.is_some()) {
        let mut failure = Failure::from(error);
        failure.hint = hint.or(failure.hint);
        Console::new(invocation, format).failure(&failure);
        return Exit::Usage;
    }
    let text = error.render();
    if error.use_stderr() {
        let _ = write!(invocation.stderr, "{text}");
        return Exit::Usage;
    }
    write!(invocation.stdout, "{text}").map_or(Exit::Failed, |()| Exit::Done)
}
