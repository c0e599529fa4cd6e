//! Queries commits and work trees with the user's installed Git.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use crate::error::Error;
use crate::subprocess::output_with_input;

/// The mode of a submodule in Git's listings.
const SUBMODULE_MODE: &[u8] = b"160000";

/// An improbable file name. If Git ignores it, a pattern such as `*` ignores the whole directory.
pub(super) const IGNORE_PROBE_NAME: &str = "0z0z0z0z";

/// A commit of the repository that contains a directory.
#[derive(Clone, Debug)]
pub struct Commit {
    pub(super) hash: String,
    /// The name that the user gave.
    revision_name: String,
    directory: PathBuf,
}

/// Resolves a name such as `HEAD~1`. Returns `None` if it is not a commit, the directory is not in
/// a repository, or Git is not installed.
///
/// # Errors
/// If Git refuses to read the repository.
pub(super) fn resolve(revision_name: &str, directory: &Path) -> Result<Option<Commit>, Error> {
    let commit = format!("{revision_name}^{{commit}}");
    let arguments = [
        "rev-parse",
        "--verify",
        "--quiet",
        "--end-of-options",
        &commit,
    ];
    let output = match git(directory, arguments).output() {
        Ok(output) => output,
        // Without git there are no git objects; directories and archives still work.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(not_started(error)),
    };
    let hash = first_line(&output.stdout);
    if output.status.success() && hash.len() >= 40 {
        return Ok(Some(Commit {
            hash,
            revision_name: revision_name.to_owned(),
            directory: directory.to_owned(),
        }));
    }
    let error = fatal_error(&output).or_else(|| ambiguous_hash(&commit, directory));
    error.map_or(Ok(None), Err)
}

/// Returns the error if `revision` starts with an abbreviated hash that several objects share.
fn ambiguous_hash(revision: &str, directory: &Path) -> Option<Error> {
    let hash = revision.split(['~', '^']).next()?;
    if !hash.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    // Without `--quiet`, Git lists the candidates.
    let arguments = ["rev-parse", "--verify", revision];
    let output = git(directory, arguments).output().ok()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    let candidates = stderr
        .lines()
        .filter_map(|line| line.strip_prefix("hint:   "));
    let candidates: Vec<_> = candidates.map(|line| format!("{line:.72}")).collect();
    (!candidates.is_empty()).then(|| {
        let message = format!("the hash {hash} is ambiguous: {}", candidates.join("; "));
        Error::usage(message).hint("give more digits of the hash")
    })
}

/// Returns the error if Git refused to read the repository, for example because another user owns
/// it. With `--quiet`, Git prints nothing for a name that does not exist.
fn fatal_error(output: &Output) -> Option<Error> {
    let stderr = String::from_utf8_lossy(&output.stderr);
    let message = stderr
        .lines()
        .find_map(|line| line.strip_prefix("fatal: "))?;
    if message.starts_with("not a git repository") {
        return None;
    }
    let failure = Error::failed(format!("git: {message}"));
    // Git prints the command that fixes the problem on a separate line.
    let remedy = stderr
        .lines()
        .map(str::trim)
        .find(|l| l.starts_with("git "));
    Some(match remedy {
        Some(remedy) => failure.hint(remedy),
        None => failure,
    })
}

/// The name and the description that a build takes from its commit.
#[derive(Debug)]
pub struct Revision {
    /// The abbreviated hash, which names the build.
    pub name: String,
    /// The full hash.
    pub hash: String,
    pub subject: String,
}

impl Revision {
    /// Returns the revision of `HEAD`. Returns `None` outside a repository, and if the directory
    /// has uncommitted changes.
    pub fn at(directory: &Path) -> Result<Option<Self>, Error> {
        let Some(commit) = resolve("HEAD", directory)? else {
            return Ok(None);
        };
        let status = [
            "status",
            "--porcelain",
            "--untracked-files=normal",
            "--",
            ".",
        ];
        let output = git(directory, status).output().map_err(not_started)?;
        if !output.status.success() || !output.stdout.is_empty() {
            return Ok(None);
        }
        commit.revision().map(Some)
    }
}

/// A file or directory of a commit.
pub(super) struct Object {
    pub(super) id: String,
    pub(super) is_tree: bool,
    pub(super) size: u64,
}

/// Paths are relative to the directory in which the commit was resolved.
impl Commit {
    pub fn revision(&self) -> Result<Revision, Error> {
        Ok(Revision {
            name: first_line(&self.run(["rev-parse", "--short=7", &self.hash])?),
            hash: self.hash.clone(),
            subject: self.log("--format=%s")?,
        })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the same commit, with paths that are relative to another directory of its repository.
    pub(super) fn resolved_in(&self, directory: PathBuf) -> Self {
        Self {
            directory,
            ..self.clone()
        }
    }

    /// Returns the commit time in seconds since the epoch.
    pub(super) fn time(&self) -> Result<u64, Error> {
        Ok(self.log("--format=%ct")?.parse().unwrap_or(0))
    }

    /// A warning if a tag and a branch have the name that was resolved. Git prefers the tag.
    pub(super) fn ambiguity(&self) -> Option<String> {
        let revision_name = &self.revision_name;
        let name = revision_name.split(['~', '^']).next()?;
        let find = |kind| resolve(&format!("refs/{kind}/{name}"), &self.directory).ok()?;
        let (tag, branch) = (find("tags")?.hash, find("heads")?.hash);
        Some(format!(
            "{name} is ambiguous: using the tag ({tag:.7}), not the branch ({branch:.7}); \
             for the branch, write heads/{revision_name}"
        ))
    }

    /// Looks up a path, following links within the repository.
    pub(super) fn object(&self, path: &Path) -> Result<Option<Object>, Error> {
        // `COMMIT:./PATH` would not work in a bare repository.
        let prefix = self.run(["rev-parse", "--show-prefix"])?;
        let prefix = prefix.strip_suffix(b"\n").unwrap_or_default();
        let query = [
            self.hash.as_bytes(),
            b":",
            prefix,
            path.as_os_str().as_bytes(),
        ];
        let arguments = ["cat-file", "--batch-check", "--follow-symlinks"];
        let output = output_with_input(&mut git(&self.directory, arguments), &query.concat());
        let line = first_line(&stdout_or_error("cat-file", output)?);
        let [id, kind @ ("blob" | "tree"), size] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Ok(None);
        };
        Ok(size.parse().ok().map(|size| Object {
            id: id.to_owned(),
            is_tree: kind == "tree",
            size,
        }))
    }

    pub(super) fn content(&self, file: &Object) -> Result<Vec<u8>, Error> {
        self.run(["cat-file", "blob", &file.id])
    }

    /// Returns the names of the entries at the top of the directory, or of the tree object with this id.
    pub(super) fn names(&self, tree: Option<&str>) -> Result<Vec<PathBuf>, Error> {
        let listing = match tree {
            Some(id) => self.run(["ls-tree", "-z", "--full-tree", id])?,
            None => self.run(["ls-tree", "-z", &self.hash])?,
        };
        Ok(paths(&listing, b""))
    }

    pub(super) fn submodules(&self) -> Result<Vec<PathBuf>, Error> {
        Ok(paths(
            &self.run(["ls-tree", "-rz", &self.hash])?,
            SUBMODULE_MODE,
        ))
    }

    /// Writes a tar of the directory, or of the tree object with this id.
    pub(super) fn archive(&self, tree: Option<&str>, to: File) -> Result<(), Error> {
        // Export a tree object from the top of the repository. Run in a subdirectory, Git would
        // look for that subdirectory inside the tree object.
        let top = tree.and_then(|_| top_level(&self.directory));
        let directory = top.as_ref().unwrap_or(&self.directory);
        let arguments = ["archive", "--format=tar", tree.unwrap_or(&self.hash)];
        stdout_or_error("archive", git(directory, arguments).stdout(to).output()).map(drop)
    }

    fn log(&self, format: &str) -> Result<String, Error> {
        let arguments = ["log", "-1", "--no-show-signature", format, &self.hash];
        Ok(first_line(&self.run(arguments)?))
    }

    fn run<const N: usize>(&self, arguments: [&str; N]) -> Result<Vec<u8>, Error> {
        stdout_or_error(arguments[0], git(&self.directory, arguments).output())
    }
}

/// The submodules below a directory that are not checked out, including nested ones.
pub(super) fn missing_submodules(directory: &Path) -> Vec<PathBuf> {
    let listed = stdout(&mut in_work_tree(directory, ["ls-files", "--stage", "-z"]));
    let mut missing = Vec::new();
    for path in paths(&listed.unwrap_or_default(), SUBMODULE_MODE) {
        let submodule = directory.join(&path);
        if !submodule
            .read_dir()
            .is_ok_and(|mut entries| entries.next().is_some())
        {
            missing.push(path);
        } else if submodule != directory {
            let nested = missing_submodules(&submodule);
            missing.extend(nested.iter().map(|name| path.join(name)));
        }
    }
    missing
}

/// The paths in the output of `ls-tree -z` or `ls-files --stage -z` whose mode starts with `mode`.
fn paths(listing: &[u8], mode: &[u8]) -> Vec<PathBuf> {
    listing
        .split(|&byte| byte == 0)
        .filter(|record| record.starts_with(mode))
        .filter_map(|record| record.splitn(2, |&byte| byte == b'\t').nth(1))
        .map(|path| OsStr::from_bytes(path).into())
        .collect()
}

/// Whether the repository around `directory` ignores it as a whole. `directory` must be canonical.
pub(super) fn is_ignored(directory: &Path) -> bool {
    let ignored = |path: &Path| {
        stdout(in_work_tree(directory, ["check-ignore", "--quiet"]).arg(path)).is_some()
    };
    // With a pattern such as `dist/*`, `dist` counts as ignored only if the `!` patterns keep
    // nothing but dot files such as `.gitkeep`.
    let keeps_nothing = || {
        let list_unignored = ["ls-files", "-co", "--exclude-standard", ".", ":!.*"];
        stdout(&mut in_work_tree(directory, list_unignored)).is_some_and(|paths| paths.is_empty())
    };
    top_level(directory).is_some_and(|top| top != directory)
        && (ignored(directory) || (ignored(&directory.join(IGNORE_PROBE_NAME)) && keeps_nothing()))
}

/// Returns the paths of the global excludes file and of `info/exclude` for the work tree at `top`.
/// If Git cannot be run, returns their default paths.
pub(super) fn exclude_files(top: &Path) -> impl Iterator<Item = PathBuf> {
    let global = printed_path(top, ["config", "--path", "core.excludesFile"])
        .or_else(ignore::gitignore::gitconfig_excludes_path);
    let local = printed_path(top, ["rev-parse", "--git-path", "info/exclude"])
        .unwrap_or_else(|| top.join(".git/info/exclude"));
    global.into_iter().chain([local])
}

/// The ignored files and directories below a directory. `None` if Git cannot list them.
pub(super) fn ignored_paths(directory: &Path) -> Option<HashSet<PathBuf>> {
    let top = top_level(directory)?;
    let status = [
        "status",
        "--porcelain",
        "-z",
        "--ignored=matching",
        "--untracked-files=all",
        "--ignore-submodules=all",
        "--no-renames",
        ".",
    ];
    let listed = stdout(&mut in_work_tree(directory, status))?;
    let paths = listed
        .split(|&byte| byte == 0)
        .filter_map(|record| record.strip_prefix(b"!! "))
        .map(|path| top.join(OsStr::from_bytes(path)));
    Some(paths.collect())
}

/// Returns the root of the repository around a directory, and the path from there. Returns `None` for
/// the root itself.
pub(super) fn place_in_repository(directory: &Path) -> Option<(PathBuf, PathBuf)> {
    let root = top_level(directory)?;
    let prefix = directory
        .canonicalize()
        .ok()?
        .strip_prefix(&root)
        .ok()?
        .to_owned();
    (prefix != Path::new("")).then_some((root, prefix))
}

fn top_level(directory: &Path) -> Option<PathBuf> {
    printed_path(directory, ["rev-parse", "--show-toplevel"])?
        .canonicalize()
        .ok()
}

/// Runs a Git command that prints one path, and resolves that path against `directory`.
fn printed_path<const N: usize>(directory: &Path, arguments: [&str; N]) -> Option<PathBuf> {
    let line = stdout(&mut in_work_tree(directory, arguments))?;
    Some(directory.join(OsStr::from_bytes(line.strip_suffix(b"\n")?)))
}

/// Returns a Git command for the repository that contains the directory. Git hooks set `GIT_DIR`,
/// with which Git would treat the directory as the top level and miss the ignore files above it.
fn in_work_tree<const N: usize>(directory: &Path, arguments: [&str; N]) -> Command {
    let mut command = git(directory, arguments);
    for variable in ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"] {
        command.env_remove(variable);
    }
    command
}

/// The output of a command that succeeded.
fn stdout(command: &mut Command) -> Option<Vec<u8>> {
    let output = command.output().ok()?;
    output.status.success().then_some(output.stdout)
}

fn not_started(error: std::io::Error) -> Error {
    Error::failed(format!("cannot run git: {error}"))
}

fn stdout_or_error(subcommand: &str, output: std::io::Result<Output>) -> Result<Vec<u8>, Error> {
    let output = output.map_err(not_started)?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(Error::failed(format!(
        "git {subcommand} failed: {}",
        stderr.trim()
    )))
}

fn git(directory: &Path, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
    let mut command = Command::new("git");
    command
        .arg("-C")
        .arg(directory)
        .args(arguments)
        .stdin(Stdio::null());
    // Make the output independent of the machine's locale and time zone.
    command
        .env("LC_ALL", "C")
        .env("TZ", "UTC")
        .env("GIT_OPTIONAL_LOCKS", "0");
    command
}

fn first_line(output: &[u8]) -> String {
    String::from_utf8_lossy(output)
        .lines()
        .next()
        .unwrap_or_default()
        .trim()
        .to_owned()
}

pub(super) fn is_tracked(directory: &Path, path: &Path) -> bool {
    stdout(in_work_tree(directory, ["ls-files", "--error-unmatch", "--"]).arg(path)).is_some()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::scratch_directory;

    #[test]
    fn an_ambiguous_hash_is_refused_with_its_candidates() {
        let scratch = scratch_directory().unwrap();
        let directory = scratch.path();
        stdout(&mut in_work_tree(
            directory,
            ["init", "--object-format=sha1"],
        ))
        .unwrap();
        let commit = |n| format!("commit refs/heads/a\ncommitter a <a@a> {n} +0000\ndata 0\n");
        let history: String = (1..1500).map(commit).collect();
        let mut import = in_work_tree(directory, ["fast-import"]);
        output_with_input(&mut import, history.as_bytes()).unwrap();
        let log = stdout(&mut in_work_tree(directory, ["rev-list", "a"])).unwrap();
        let mut hashes: Vec<_> = str::from_utf8(&log).unwrap().lines().collect();
        hashes.sort_unstable();
        let pair = hashes.windows(2).find(|p| p[0][..4] == p[1][..4]).unwrap();
        for name in [pair[0][..4].to_owned(), format!("{:.4}~1", pair[0])] {
            let message = resolve(&name, directory).unwrap_err().message;
            assert!(
                pair.iter().all(|hash| message.contains(&hash[..7])),
                "{message}"
            );
        }
        assert!(resolve("abcdef0123", directory).unwrap().is_none());
    }
}
