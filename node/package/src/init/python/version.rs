//! Chooses the version of Python.

use crate::{
    error::Result,
    init::{
        directory::Directory,
        patterns::{capture, is_match, is_older, parse_version},
    },
};

const DEFAULT_MINOR: u32 = 12;
/// A package, its first release that suits a later Python, and the Python 3 for earlier releases.
/// These fail on import, or have no wheel and do not compile.
const OLD_PACKAGES: [(&str, &str, u32); 19] = [
    ("aiohttp", "3.9", 10),
    ("asyncpg", "0.29", 10),
    ("cffi", "1.15", 8),
    ("django", "2.2", 7),
    ("django", "3.2", 9),
    ("django", "4.2", 10),
    ("flask", "1.1", 7),
    ("flask", "2.0", 9),
    ("flask", "2.3", 11),
    ("greenlet", "3.0", 10),
    ("gunicorn", "21.0", 11),
    ("numpy", "1.22", 8),
    ("numpy", "1.26", 10),
    ("pandas", "2.1", 10),
    ("pillow", "9.0", 8),
    ("pillow", "10.0", 10),
    ("psycopg2(?:-binary)?", "2.8.4", 7),
    ("psycopg2(?:-binary)?", "2.9.9", 9),
    ("pyyaml", "6.0.1", 9),
];
/// A package, its first release that works with the newest of some others, and the bounds for those.
#[rustfmt::skip]
const MISSING_BOUNDS: [(&str, &str, &str); 6] = [
    ("flask", "2.0", "itsdangerous<2.1 jinja2<3.1 markupsafe<2.1 werkzeug<2.1"),
    ("flask", "2.3", "werkzeug<3"),
    ("flask.sqlalchemy", "2.5", "sqlalchemy<1.4"),
    ("flask.sqlalchemy", "3.0", "flask<2.3 sqlalchemy<2"),
    ("pandas", "2.2", "numpy<2"),
    ("passlib", "1.8", "bcrypt<5"),
];

/// Returns arguments for pip that limit the packages for which the app names no version.
pub(super) fn bounds(dependencies: &str) -> String {
    let rows = MISSING_BOUNDS
        .iter()
        .filter(|it| is_pinned_before(dependencies, it.0, it.1));
    let is_free = |bound: &&str| {
        let name = bound.split('<').next().unwrap_or_default();
        !is_match(&format!(r"(?m)^{name}(\[.*\])? *[<=>~@]"), dependencies)
    };
    let bounds = rows.flat_map(|it| it.2.split(' ')).filter(is_free);
    // With hashes, pip refuses further packages.
    let bounds = bounds.filter(|_| !dependencies.contains("--hash"));
    bounds.flat_map(|it| [" '", it, "'"]).collect()
}

fn is_pinned_before(dependencies: &str, name: &str, version: &str) -> bool {
    let pin = format!(r#"(?m)(?:^|"){name}(?:\[\w+\])?(?: *[=~]= *|"\s+version = ")([0-9.]+)"#);
    capture(&pin, dependencies).is_some_and(|it| is_older(it, version))
}

/// `dependencies` is the text of the files that declare or lock them, in lower case.
pub(super) fn choose(directory: &Directory, dependencies: &str) -> Result<String> {
    // uv refuses another patch release than the pinned one.
    let parts = if directory.has("uv.lock") { 3 } else { 2 };
    if let Some(version) =
        directory.version(&[".python-version", "runtime.txt"], &["python"], parts)?
    {
        return Ok(version);
    }
    let old = OLD_PACKAGES
        .iter()
        .filter(|it| is_pinned_before(dependencies, it.0, it.1));
    let suitable = old.map(|it| it.2).min().unwrap_or(DEFAULT_MINOR);
    let declared = ["pyproject.toml", "Pipfile"]
        .into_iter()
        .find_map(|it| allowed_minor(&directory.text(it), suitable));
    Ok(format!("3.{}", declared.unwrap_or(suitable)))
}

/// Returns `preferred` if the file allows it and all later versions, or else the lowest that it
/// allows.
fn allowed_minor(text: &str, preferred: u32) -> Option<u32> {
    let mut pairs = text.lines().filter_map(|line| line.split_once('='));
    let keys = ["requires-python", "python", "python_version"];
    let (_, range) = pairs.find(|(key, _)| keys.contains(&key.trim()))?;
    let lowest = capture(r"(?:^|[^<=0-9.]|[>~=]=)\s*(3\.[0-9]+)", range)?;
    let lowest: u32 = parse_version(lowest, 2)?.strip_prefix("3.")?.parse().ok()?;
    let has_no_upper_bound = range.contains(['>', '^']) && !range.replace("<4", "").contains('<');
    Some(if has_no_upper_bound {
        lowest.max(preferred)
    } else {
        lowest
    })
}
