//! The `fleet` binary.

use std::process::ExitCode;

use fleet_client::{COMPLETE, Exit, Invocation, run};

fn main() -> ExitCode {
    let exit = match (arguments(), Invocation::current(), runtime()) {
        (Some(argv), Ok(invocation), Ok(runtime)) => {
            let exit = runtime.block_on(run(&argv, invocation));
            // During shell completion, do not drop the runtime: that would block until a pending
            // DNS lookup ends.
            if argv.first().is_some_and(|word| word == COMPLETE) {
                runtime.shutdown_background();
            }
            exit
        }
        (None, ..) => fail("arguments must be UTF-8", Exit::Usage),
        (_, Err(error), _) => fail(&format!("no working directory: {error}"), Exit::Failed),
        (_, _, Err(error)) => fail(&format!("cannot start: {error}"), Exit::Failed),
    };
    ExitCode::from(exit.code())
}

fn arguments() -> Option<Vec<String>> {
    std::env::args_os()
        .skip(1)
        .map(|word| word.into_string().ok())
        .collect()
}

/// One thread is enough for one command, and starts faster.
fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}

#[allow(clippy::print_stderr, reason = "there is no console yet")]
fn fail(message: &str, exit: Exit) -> Exit {
    eprintln!("error: {message}");
    exit
}
