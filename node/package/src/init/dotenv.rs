//! Decides which `.env` files are uploaded, and reads the example of such a file.

use std::collections::BTreeMap;

use fleet_manifest::{dotenv::File, is_public_variable};

use super::{directory::Directory, patterns::is_match};

const EXAMPLES: &str = ".env.example .env.sample .env.template .env.local.example .env.dist .env-example .env_example .env-sample .env_sample sample.env .example.env env.example example.env";

/// Returns the lines of `.dockerignore` that keep the files that a bundler reads, unless they may
/// have a secret.
pub(super) fn exceptions(directory: &Directory) -> String {
    let is_for_bundler = |file: &&str| {
        let (public, other): (Vec<_>, Vec<_>) = variables(directory, file)
            .into_iter()
            .partition(|it| is_public_variable(&it.0));
        let is_secret = |(name, value): &(String, String)| {
            is_match(
                "(?i)auth|credential|dsn|key|pass|private|pwd|secret|token",
                name,
            ) || value.contains("://")
        };
        !public.is_empty() && !other.iter().any(is_secret)
    };
    let files = [".env", ".env.production"].into_iter();
    files
        .filter(is_for_bundler)
        .map(|it| format!("!{it}\n"))
        .collect()
}

pub(super) fn example(directory: &Directory) -> BTreeMap<String, String> {
    BTreeMap::from_iter(EXAMPLES.split(' ').flat_map(|it| variables(directory, it)))
}

/// An invalid file counts as empty.
fn variables(directory: &Directory, file: &str) -> BTreeMap<String, String> {
    File::parse(&directory.text(file))
        .unwrap_or_default()
        .variables
}
