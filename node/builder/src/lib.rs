//! Makes one image: builds a Dockerfile or pulls from a registry.
//!
//! The worker writes a [`Job`] to a file, starts a process that calls [`run`], and reads the
//! [`result`] when that process has ended. The process may be killed at any time.

mod build;
mod cache;
mod error;
mod job;
mod output;
mod pull;

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;

pub use build::{detect, try_out};
pub use cache::prune;
pub use job::{Confinement, Dockerfile, Job, Registry, Source};
pub use output::{BuiltImage, result};

use cache::Cache;
use error::{Error, WithPath as _};
use output::Record;

/// Runs the job in `job_file` and writes the build log to standard output. A build moves the
/// calling thread to a new mount namespace.
pub fn run(job_file: &Path) -> ExitCode {
    let succeeded = read_job(job_file).with_path(job_file).and_then(|job| {
        let outcome = make_image(&job);
        output::write_result(&job.output, &outcome)?;
        Ok(outcome.is_ok())
    });
    match succeeded {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            log(format_args!("error: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn read_job(file: &Path) -> io::Result<Job> {
    // The parser's message is dropped, because it can quote a password.
    serde_json::from_slice(&fs::read(file)?).map_err(|_| io::Error::other("not a valid job file"))
}

fn make_image(job: &Job) -> Result<Record, Error> {
    let cache = Cache::open(&job.cache)?;
    match &job.source {
        Source::Registry { reference } => pull::pull(job, &cache, reference),
        Source::Dockerfile(dockerfile) => build::build(job, &cache, dockerfile),
    }
}

/// Writes one line of the build log. A closed log does not fail the job.
fn log(line: impl std::fmt::Display) {
    let _ = writeln!(io::stdout(), "{line}");
}

fn sha256(bytes: impl AsRef<[u8]>) -> String {
    format!("{:x}", <sha2::Sha256 as sha2::Digest>::digest(bytes))
}
