//! `.dockerignore` with Docker's semantics. Unlike in Git, every pattern is anchored at the build
//! context, a trailing slash means nothing, and `!` can bring back a file of an excluded directory.

use std::path::{Path, PathBuf};

use regex::Regex;

use crate::error::Error;

/// The characters that are not literal in a pattern.
const SPECIAL_CHARACTERS: [char; 5] = ['*', '?', '[', ']', '\\'];

#[derive(Clone, Default)]
pub struct DockerIgnore {
    context: PathBuf,
    patterns: Vec<Pattern>,
}

#[derive(Clone)]
struct Pattern {
    /// Whether the line starts with `!`, which includes the matching paths again.
    exception: bool,
    /// The text before the first special character.
    prefix: String,
    /// Matches the named paths and everything below them.
    regex: Regex,
}

impl DockerIgnore {
    /// Parses the content of `file`, whose patterns are relative to `context`.
    pub fn parse(context: &Path, file: &Path, text: &str) -> Result<Self, Error> {
        let file = file.display();
        // UTF-16 without a byte order mark would silently match nothing.
        if text.contains('\0') {
            return Err(
                Error::invalid(format!("{file} is not UTF-8 text")).hint("save it as UTF-8")
            );
        }
        let mut patterns = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            if line.starts_with('#') || line.trim().is_empty() {
                continue;
            }
            patterns.push(Pattern::parse(line.trim()).ok_or_else(|| {
                Error::failed(format!("{file}, line {number}: invalid pattern \"{line}\""))
                    .hint("complete the pattern, or write \\ before a literal [, ! or \\")
            })?);
        }
        let context = context.to_owned();
        Ok(Self { context, patterns })
    }

    pub fn excludes(&self, path: &Path) -> bool {
        self.relative(path).is_some_and(|path| {
            let last = self.patterns.iter().rfind(|p| p.regex.is_match(&path));
            last.is_some_and(|pattern| !pattern.exception)
        })
    }

    /// Whether a directory is excluded and no exception can match below it.
    pub fn excludes_all(&self, directory: &Path) -> bool {
        let below = self.relative(directory).unwrap_or_default() + "/";
        let mut exceptions = self.patterns.iter().filter(|pattern| pattern.exception);
        self.excludes(directory)
            && !exceptions.any(|p| p.prefix.starts_with(&below) || below.starts_with(&p.prefix))
    }

    /// Returns the path relative to the context, or `None` unless it is below the context.
    fn relative(&self, path: &Path) -> Option<String> {
        let relative = path.strip_prefix(&self.context).ok()?.to_string_lossy();
        (!relative.is_empty()).then(|| relative.into_owned())
    }
}

impl Pattern {
    fn parse(line: &str) -> Option<Self> {
        let text = line.strip_prefix('!').unwrap_or(line).trim();
        if text.is_empty() {
            return None;
        }
        let text = clean(text);
        Some(Self {
            exception: line.starts_with('!'),
            prefix: text.split(SPECIAL_CHARACTERS).next()?.to_owned(),
            regex: Regex::new(&format!("(?s)^{}(?:/|$)", translate(&text)?)).ok()?,
        })
    }
}

/// Resolves `.` and `..`, and drops leading, trailing and repeated slashes.
fn clean(pattern: &str) -> String {
    let mut parts = Vec::new();
    for part in pattern.split('/') {
        match part {
            "" | "." => {}
            ".." if pattern.starts_with('/') || parts.last().is_some_and(|last| *last != "..") => {
                parts.pop();
            }
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// The regular expression for a pattern; `None` if the pattern is malformed.
fn translate(pattern: &str) -> Option<String> {
    // Docker matches `**.log` as a suffix. Elsewhere `**` stands for whole directories.
    if let Some(suffix) = pattern.strip_prefix("**")
        && !suffix.starts_with('/')
        && !suffix.contains(SPECIAL_CHARACTERS)
    {
        return Some(format!(".*{}", regex::escape(suffix)));
    }
    let literal = |c: char| regex::escape(&c.to_string());
    let mut regex = String::new();
    let mut in_class = false;
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        match (c, in_class) {
            ('\\', _) => regex += &literal(chars.next()?),
            ('[', false) | (']', true) => {
                in_class = !in_class;
                regex.push(c);
            }
            ('^' | '-', true) => regex.push(c),
            ('*', false) if chars.next_if_eq(&'*').is_some() => {
                chars.next_if_eq(&'/');
                regex += chars.peek().map_or(".*", |_| "(?:.*/)?");
            }
            ('*', false) => regex += "[^/]*",
            ('?', false) => regex += "[^/]",
            _ => regex += &literal(c),
        }
    }
    (!in_class).then_some(regex)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<DockerIgnore, Error> {
        DockerIgnore::parse(Path::new(""), Path::new("f"), text)
    }

    #[test]
    fn patterns_match_as_in_docker() {
        // Patterns, excluded paths, included paths.
        let table = [
            (".env\r\n*.log\r\n", ".env a.log", "a/.env a/a.log xenv"),
            ("#a\n #b", "#b", "#a"),
            ("tmp/", "tmp tmp/a/b", "tmpx a/tmp"),
            ("/a\n./b\nc//d/\nx/../e\n/../f", "a b c/d e f", "c x"),
            (".\n/\n../a", "", "a"),
            ("*/t?", "a/t1 a/tü/b", "t1 a/b/t1 a/t"),
            ("**/*.go", "a.go a/b/c.go", "a.goo"),
            ("**/x", "x a/x a/x/b", "ax"),
            ("**.log", "a.log a/b.log", "log"),
            ("a/**", "a/b a/b/c", "a"),
            ("a/**/z", "a/z a/b/c/z", "a/bz"),
            ("[a-c]1\n[^a]2\n[!a]3", "b1 b2 a3 !3", "d1 a2 b3"),
            ("{a,b}\nc+(d)\n\\*", "{a,b} c+(d) *", "a cd"),
            ("*\n! src\nsrc/key", "a .b src/key", "src src/a/b"),
            ("a\n!a/b/c", "a/b a/d", "a/b/c"),
            ("!a/b\na", "a/b", ""),
        ];
        for (text, excluded, included) in table {
            let rules = parse(text).unwrap();
            for (paths, expected) in [(excluded, true), (included, false)] {
                for path in paths.split_whitespace() {
                    assert_eq!(rules.excludes(path.as_ref()), expected, "{text:?} {path}");
                }
            }
        }
    }

    #[test]
    fn a_directory_is_wholly_excluded_only_if_no_exception_can_match_below_it() {
        let skips = |text| parse(text).unwrap().excludes_all(Path::new("a"));
        assert!(skips("a\n!ab/c"));
        for text in ["b", "a\n!a/b/c", "a\n!**/c", "*\n!a*/c"] {
            assert!(!skips(text), "{text:?}");
        }
    }

    #[test]
    fn malformed_patterns_are_refused_with_their_line() {
        for pattern in ["!", "[a", "[]", "a\\"] {
            let failure = parse(&format!("ok\n{pattern}")).err().unwrap();
            assert!(failure.message.starts_with("f, line 2"), "{failure}");
        }
        assert!(parse("a\0\n\0").is_err());
    }
}
