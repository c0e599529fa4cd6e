//! The paths that a Dockerfile copies.

use std::path::{Path, PathBuf};

use crate::tree::normalize;

/// Returns the source paths of the COPY and ADD instructions. Parses only instructions on one line,
/// which is enough because the result only serves for warnings and to propose a build context.
pub(super) fn copy_sources(context: &Path, dockerfile: &str) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for line in dockerfile.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        if let [instruction, sources @ .., _] = words.as_slice()
            && matches!(instruction.to_uppercase().as_str(), "COPY" | "ADD")
            && !line.contains("--from=")
        {
            let sources = sources.iter().map(|s| s.trim_matches(['[', '"', ',', '/']));
            paths.extend(sources.filter_map(|source| normalize(&context.join(source))));
        }
    }
    paths
}

/// Returns patterns in the syntax of `.dockerignore` for all that a Dockerfile reads from its
/// context. Returns `None` if it may read everything, which is also the answer in case of doubt.
pub(super) fn read_patterns(dockerfile: &str) -> Option<String> {
    let lowercase = dockerfile.to_ascii_lowercase();
    if lowercase.contains("escape=") || lowercase.contains("onbuild") {
        return None;
    }
    let lines = dockerfile.lines().map(str::trim_end);
    let lines = lines.filter(|it| !it.is_empty() && !it.trim_start().starts_with('#'));
    let joined = Vec::from_iter(lines).join("\n").replace("\\\n", "");
    let mut patterns = String::new();
    for line in joined.lines() {
        let mut words = line.split_whitespace().peekable();
        let instruction = words.next().unwrap_or_default().to_ascii_uppercase();
        let flags = Vec::from_iter(std::iter::from_fn(|| {
            words.next_if(|it| it.starts_with("--"))
        }));
        let binds_context = |flag: &&str| {
            let others = [
                "from=",
                "type=cache",
                "type=secret",
                "type=ssh",
                "type=tmpfs",
            ];
            flag.starts_with("--mount") && !others.iter().any(|it| flag.contains(it))
        };
        if flags.iter().any(binds_context) {
            return None;
        }
        if !matches!(&*instruction, "COPY" | "ADD")
            || flags.iter().any(|it| it.starts_with("--from"))
        {
            continue;
        }
        let words = Vec::from_iter(words.map(str::to_owned));
        let mut sources: Vec<String> = serde_json::from_str(&words.join(" ")).unwrap_or(words);
        sources.pop();
        for source in sources {
            let literal = source
                .split('/')
                .take_while(|it| !it.contains(['$', '"', '\'', '\\']));
            let path = normalize(&PathBuf::from_iter(literal))?;
            patterns += &format!("/{}\n", path.to_str().filter(|it| !it.is_empty())?);
        }
    }
    // Without any, the instructions of a base image may copy the files.
    Some(patterns).filter(|it| !it.is_empty())
}
