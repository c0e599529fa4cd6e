//! The table of all manifest keys.
//!
//! Validation, suggestions for misspelt keys, the reference in `docs/reference/manifest.md` and the
//! JSON schema all use this table, so the documentation always matches the validation.
//!
//! Convox is a platform whose manifest, `convox.yml`, fleet also accepts.

mod checks;
mod container;
mod mounts;
mod port;
mod resource;
mod scale;
mod security;
mod service;
mod timers_and_balancers;
mod top;

use std::ops::RangeInclusive;

pub(super) use self::{
    resource::RESOURCE,
    security::SECURITY,
    service::SERVICE,
    timers_and_balancers::{BALANCER, TIMER},
    top::TOP,
};

/// One key of a mapping.
#[derive(Clone, Copy, Debug)]
pub(super) struct Key {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// The default, for the documentation. Empty if there is none.
    pub(super) default: &'static str,
    pub(super) required: bool,
    /// Whether 0 is the same as leaving the key out, as in Convox.
    pub(super) zero_is_default: bool,
    /// An example value on one line.
    pub(super) example: &'static str,
    /// One sentence without a full stop.
    pub(super) description: &'static str,
    pub(super) effect: Effect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Supported,
    /// The key has no effect yet, and the app works without it.
    Ignored,
    /// The key is not supported yet. Loading or promoting the release fails, because the app would
    /// not work as its manifest describes.
    Unsupported,
}

/// The type of a value.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Text,
    Flag,
    /// An integer within inclusive bounds.
    Integer(u32, u32),
    /// One of a few words.
    Choice(&'static [&'static str]),
    /// A line for the shell, or a list of words.
    Command,
    /// Like a command, but it may be empty.
    Entrypoint,
    Port,
    /// A list of TCP and UDP ports.
    Ports,
    /// A URL path on the frontend.
    Path,
    /// A number of frontends, `N`, or a range, `A-B`.
    Count,
    /// Host names, as a list or comma-separated.
    Domains,
    /// Networks, as a list or comma-separated.
    Networks,
    /// Environment variables: a list of `NAME`, `NAME=default` or `*`.
    Environment,
    Texts,
    /// A mapping from names to strings.
    Labels,
    /// A mapping from paths to sizes. The sizes are checked when they are read.
    Sizes,
    /// Any value. It is not validated.
    Anything,
    /// A mapping with these keys.
    Section(&'static [Key]),
    /// A short form, or a mapping with these keys.
    ShortOrSection(&'static Kind, &'static [Key]),
    /// A mapping from names to mappings with these keys.
    NamedSections(&'static [Key]),
    /// A list of mappings with these keys.
    SectionList(&'static [Key]),
}

const fn key(
    name: &'static str,
    kind: Kind,
    example: &'static str,
    description: &'static str,
) -> Key {
    Key {
        name,
        kind,
        default: "",
        required: false,
        zero_is_default: false,
        example,
        description,
        effect: Effect::Supported,
    }
}

impl Key {
    const fn defaults_to(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    const fn required(self) -> Self {
        Self {
            required: true,
            ..self
        }
    }

    const fn zero_means_default(self) -> Self {
        Self {
            zero_is_default: true,
            ..self
        }
    }

    const fn ignored(self) -> Self {
        Self {
            effect: Effect::Ignored,
            ..self
        }
    }

    const fn unsupported(self) -> Self {
        Self {
            effect: Effect::Unsupported,
            ..self
        }
    }
}

impl Kind {
    /// Returns the keys of the nested mapping, if this type has one.
    pub(super) fn keys(&self) -> &'static [Key] {
        match self {
            Self::Section(keys)
            | Self::ShortOrSection(_, keys)
            | Self::NamedSections(keys)
            | Self::SectionList(keys) => keys,
            _ => &[],
        }
    }
}

/// The allowed number of frontends of one service. The limit is far above real use.
pub(super) const COUNT: RangeInclusive<u32> = 0..=10_000;

/// The limit for intervals, timeouts and grace periods, in seconds.
const HOUR: u32 = 3600;

/// Returns the known key that `name` most likely misspells.
pub(super) fn nearest(name: &str, known: &[Key]) -> Option<&'static str> {
    // A match that differs only in case always wins.
    nearest_name(name, known.iter().map(|key| key.name))
}

pub(super) fn nearest_name<'a>(
    name: &str,
    known: impl Iterator<Item = &'a str> + Clone,
) -> Option<&'a str> {
    if let Some(same) = known.clone().find(|it| it.eq_ignore_ascii_case(name)) {
        return Some(same);
    }
    let scored = known.map(|it| (strsim::jaro_winkler(name, it), it));
    let (score, best) = scored.max_by(|a, b| a.0.total_cmp(&b.0))?;
    // With this threshold, "pots" gets the suggestion "ports", and "foo" gets none.
    (score > 0.8).then_some(best)
}
