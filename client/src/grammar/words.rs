//! The verbs of `env`, and the syntax that distinguishes names from release references. A git name
//! is an abbreviated commit hash that names a build, such as `8ef9d2f`.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use super::synonyms;
use crate::settings::SETTINGS;

const UNLIMITED: usize = usize::MAX;

/// The verbs for variables. The grammar rewrites `env VERB` to `vars VERB` for them.
pub(super) const VARIABLE_VERBS: &[Verb] = &[
    Verb::new("get", 1..=1, "NAME"),
    Verb::new("set", 0..=UNLIMITED, "NAME=VALUE..."),
    Verb::new("unset", 1..=UNLIMITED, "NAME..."),
    Verb::new("edit", 0..=0, ""),
    Verb::new("mask", 0..=UNLIMITED, "[set|unset NAME...]"),
];

/// The verbs for environments. The grammar rewrites `env VERB` to `envs VERB` for them.
pub(super) static ENVIRONMENT_VERBS: LazyLock<Vec<Verb>> = LazyLock::new(|| {
    let settings = SETTINGS
        .iter()
        .map(|setting| Verb::new(setting.verb, 2..=2, setting.arguments));
    OPERATIONS.iter().copied().chain(settings).collect()
});

/// The environment verbs that are not in [`SETTINGS`].
const OPERATIONS: &[Verb] = &[
    Verb::new("list", 0..=0, ""),
    Verb::new("create", 1..=1, "ENV"),
    Verb::new("destroy", 1..=1, "ENV"),
    DESCRIBE,
    Verb::new("load", 2..=2, "ENV RELEASE"),
    Verb::new("activate", 2..=2, "ENV RELEASE"),
    Verb::new("track", 1..=2, "ENV [BRANCH] [--load|--deploy|--off]"),
    Verb::new("deactivate", 1..=1, "ENV"),
    Verb::new("unload", 2..=2, "ENV RELEASE"),
    Verb::new("cancel", 1..=1, "ENV"),
    Verb::new(
        "autoscaling",
        0..=UNLIMITED,
        "limits|desired|thresholds|rates|grace-period|policy|targets|cooldown|describe ENV ...",
    )
    .with_subverbs(AUTOSCALING_VERBS),
    Verb::new(
        "cache",
        0..=UNLIMITED,
        "ENV on|off, or: fleet env cache flush ENV",
    )
    .with_subverbs(CACHE_VERBS),
    Verb::new("logs", 1..=1, "ENV [OPTIONS]"),
    Verb::new(
        "limits",
        1..=1,
        "ENV [--in-flight N] [--rate N[,BURST]] [--address-in-flight N] \
         [--address-rate N[,BURST]] [--body SIZE]",
    ),
    // The module `unsupported` refuses the rest.
    Verb::reserved("healthcheck"),
    Verb::reserved("workers"),
    Verb::reserved("solr"),
    Verb::reserved("newrelic"),
    Verb::reserved("sectionio"),
    // Reserved for later versions, so that no environment has these names by then.
    Verb::reserved("rename"),
    Verb::reserved("clone"),
    Verb::reserved("promote"),
    Verb::reserved("rollback"),
    Verb::reserved("lock"),
    Verb::reserved("unlock"),
    Verb::reserved("export"),
    Verb::reserved("import"),
    Verb::reserved("wait"),
];

const CACHE_VERBS: &[Verb] = &[Verb::new(
    "flush",
    1..=1,
    "ENV [--url URL] [--prefix URL] [--tag TAG]",
)];

const AUTOSCALING_VERBS: &[Verb] = &[
    Verb::new("limits", 3..=3, "ENV MIN MAX"),
    Verb::new("desired", 2..=3, "ENV [RELEASE] COUNT"),
    Verb::new("thresholds", 3..=3, "ENV DOWN UP"),
    Verb::new("rates", 3..=3, "ENV REMOVE ADD"),
    Verb::new("grace-period", 2..=2, "ENV TIME"),
    Verb::new("policy", 2..=2, "ENV step|target"),
    Verb::new(
        "targets",
        1..=1,
        "ENV [--cpu N] [--memory N] [--rps N] [--concurrency N]",
    ),
    Verb::new("cooldown", 2..=2, "ENV TIME"),
    Verb::new("describe", 1..=2, "ENV [RELEASE]"),
];

/// The verb that `env ENV` without a verb implies.
pub(super) const DESCRIBE: Verb = Verb::new("describe", 1..=1, "ENV");

/// Words other than verbs that cannot be the name of an environment.
const RESERVED_NAMES: &[&str] = &["active", "previous", "none", "all", "help"];

/// The verbs for settings that version 0.1.0 had or reserved. They cannot be names of environments.
/// Do not add newer verbs: an environment may already have that name.
const RESERVED_SETTINGS: &[&str] = &[
    "cert",
    "guard",
    "maintenance",
    "nfs",
    "protected",
    "recycling",
    "redirect",
    "varnish",
    "whitelist",
];

#[derive(Debug, Clone, Copy)]
pub(super) struct Verb {
    pub(super) word: &'static str,
    /// The minimum and maximum number of positional arguments.
    pub(super) min: usize,
    pub(super) max: usize,
    /// The arguments as the usage line shows them.
    arguments: &'static str,
    /// If there are any, one of them must follow the verb.
    pub(super) subverbs: &'static [Verb],
}

impl Verb {
    const fn new(
        word: &'static str,
        count: RangeInclusive<usize>,
        arguments: &'static str,
    ) -> Self {
        Self {
            word,
            min: *count.start(),
            max: *count.end(),
            arguments,
            subverbs: &[],
        }
    }

    const fn reserved(word: &'static str) -> Self {
        Self::new(word, 0..=UNLIMITED, "")
    }

    const fn with_subverbs(self, subverbs: &'static [Self]) -> Self {
        Self { subverbs, ..self }
    }

    /// Returns whether an optional argument after the environment can look like its name.
    pub(super) fn has_optional_name(&self) -> bool {
        self.min < self.max && !self.arguments.contains("[RELEASE]")
    }

    /// Returns the usage line. `command` is the words up to and including this verb.
    pub(super) fn usage(&self, command: &str) -> String {
        format!("{command} {}", self.arguments)
            .trim_end()
            .to_owned()
    }
}

pub(super) fn find<'a>(verbs: &'a [Verb], word: &str) -> Option<&'a Verb> {
    verbs.iter().find(|verb| verb.word == word)
}

/// Like [`find`], but also for a synonym of a verb.
pub(super) fn find_synonym<'a>(verbs: &'a [Verb], word: &str) -> Option<&'a Verb> {
    let mut synonyms = synonyms::verbs(word).iter();
    find(verbs, word).or_else(|| synonyms.find_map(|it| find(verbs, it)))
}

/// Returns whether a new environment may have this name: it matches `[a-z][a-z0-9-]{0,30}`, is not
/// a reserved word, and cannot be read as a git name.
#[must_use]
pub fn is_environment_name(word: &str) -> bool {
    has_name_syntax(word) && !is_reserved_verb(word) && !RESERVED_NAMES.contains(&word)
}

/// Returns whether `word` is a verb that cannot be the name of an environment. `logs` and `track`
/// are not reserved: version 0.1.0 allowed them as names.
pub(super) fn is_reserved_verb(word: &str) -> bool {
    let verb = find(VARIABLE_VERBS, word).or(find(OPERATIONS, word));
    (verb.is_some() && !matches!(word, "logs" | "track")) || RESERVED_SETTINGS.contains(&word)
}

/// Checks only the syntax of a name. Reserved words pass, because a name that an older version
/// allowed may now be a verb.
pub(super) fn has_name_syntax(word: &str) -> bool {
    has_dns_label_characters(word) && word.len() <= 31 && !is_git_name(word)
}

/// Returns whether `word` is a valid app name. Unlike the name of an environment, it may look like
/// a verb or a commit hash.
pub(crate) fn is_app_name(word: &str) -> bool {
    has_dns_label_characters(word) && word.len() <= 63 && !word.ends_with('-')
}

fn has_dns_label_characters(word: &str) -> bool {
    let mut bytes = word.bytes();
    bytes.next().is_some_and(|first| first.is_ascii_lowercase())
        && bytes.all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
}

/// Returns whether a word refers to a release: a git name, the id of a release (`R…`) or build
/// (`B…`), `active` or `previous`.
#[must_use]
pub fn is_release_reference(word: &str) -> bool {
    matches!(word, "active" | "previous") || is_git_name(word) || is_id(word)
}

/// Matches seven or more lowercase hex digits and an optional number, as in `8ef9d2f-2`.
fn is_git_name(word: &str) -> bool {
    let hash = match word.split_once('-') {
        Some((hash, number)) if number.bytes().all(|b| b.is_ascii_digit()) => hash,
        Some(_) => return false,
        None => word,
    };
    hash.len() >= 7 && hash.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

/// Matches `R` or `B` followed by six or more uppercase letters.
fn is_id(word: &str) -> bool {
    let Some(letters) = word.strip_prefix(['R', 'B']) else {
        return false;
    };
    letters.len() >= 6 && letters.bytes().all(|b| b.is_ascii_uppercase())
}
