//! Finds the name of an app in its directory.

use std::path::Path;

use crate::failure::{Failure, Result};
use crate::local_file::read_text;

const MAX_LENGTH: usize = 63;

pub(crate) const RULE: &str =
    "an app's name has up to 63 lowercase letters, digits and dashes, and begins with a letter";

/// Returns the key `app` of the manifest with this path and text.
pub(crate) fn in_manifest(path: &str, text: &str) -> Option<String> {
    Some(fleet_manifest::report(path, text).app?.to_string())
}

/// Returns the key `app` of the `fleet.yml` in `directory`. Fails if the file may have one that
/// cannot be read, because a command would otherwise change another app.
pub(crate) fn in_directory(directory: &Path) -> Result<Option<String>> {
    let path = directory.join("fleet.yml");
    if !path.is_file() && !path.is_symlink() {
        return Ok(None);
    }
    let hint = "correct the file, or name the app with -a APP";
    let text = read_text(&path, fleet_manifest::MAX_BYTES as u64).map_err(|it| it.hint(hint))?;
    let report = fleet_manifest::report("fleet.yml", &text);
    match report
        .errors
        .first()
        .filter(|_| report.app.is_none() && !report.lacks_app)
    {
        Some(error) => Err(Failure::invalid(format!("fleet.yml: {error}")).hint(hint)),
        None => Ok(report.app.map(|it| it.to_string())),
    }
}

/// Returns a valid app name that resembles the name of `directory`.
pub(crate) fn proposed(directory: &Path) -> Option<String> {
    let name = directory.file_name()?.to_string_lossy();
    if crate::grammar::is_app_name(&name) {
        return Some(name.into_owned());
    }
    let words = name.split(|c: char| !c.is_ascii_alphanumeric());
    let mut words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    if words.first()?.starts_with(|c: char| c.is_ascii_digit()) {
        words.insert(0, "app");
    }
    let mut name = words.join("-").to_ascii_lowercase();
    name.truncate(MAX_LENGTH);
    Some(name.trim_end_matches('-').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_that_may_hide_the_name_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let read = |text: &[u8]| {
            std::fs::write(directory.path().join("fleet.yml"), text).unwrap();
            in_directory(directory.path()).ok()
        };
        for text in [
            &b"app: a\n# f\xfcr"[..],
            b"app: a\n<<<<<<< HEAD\nb: 1\n",
            b"app: a\nb:\n\tc: 1",
            b"app: [a]",
        ] {
            assert_eq!(read(text), None);
        }
        assert_eq!(
            read(b"\xef\xbb\xbfapp: a\nwrong: 1"),
            Some(Some("a".into()))
        );
        assert_eq!(read(b"services: {web: {wrong: 1}}"), Some(None));
    }

    #[test]
    fn proposed_names_are_valid() {
        let long = "a".repeat(62);
        for (directory, expected) in [
            ("/srv/a--b", Some("a--b")),
            ("/srv/My_Blog.v2", Some("my-blog-v2")),
            ("/srv/.2048 (copy)", Some("app-2048-copy")),
            (&format!("/{long}_b"), Some(long.as_str())),
            ("/srv/店", None),
            ("/", None),
        ] {
            assert_eq!(proposed(Path::new(directory)).as_deref(), expected);
        }
    }
}
