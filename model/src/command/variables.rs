//! Changes the variables of environments. Every change of their values creates a release; masking
//! does not.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fleet_wire::Wire;

use super::{Code, Detail, Rejection, checks::writable_environment, release};
use crate::{
    State,
    builtin::SYSTEM_VARIABLES,
    cluster::event,
    ids::{EnvironmentKey, ReleaseId},
    manifest::Variables,
    rules::reference,
    state::replay::Old,
};

/// A change of an environment's variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct VariableChange {
    #[wire(2)]
    pub set: BTreeMap<Arc<str>, Arc<str>>,
    #[wire(3)]
    pub unset: BTreeSet<Arc<str>>,
    /// Starts from an empty set instead of the existing variables.
    #[wire(4)]
    pub replace: bool,
    /// The release to start from. The default is the environment's current variables, which include
    /// changes that are not deployed yet.
    #[wire(5)]
    pub base: Option<String>,
    /// Makes the variables in `set` write-only.
    #[wire(6)]
    pub write_only: bool,
    /// Variables that have a value keep it, so that two builds generate one secret.
    #[wire(7)]
    pub only_missing: bool,
}

/// The maximum number of variables in a release.
pub const MAX_VARIABLES: usize = 500;
/// The maximum size of one value. The kernel's limit is 128 KiB; larger data belongs in a file.
pub const MAX_VALUE_BYTES: usize = 64 * 1024;
/// The maximum total size of the names and values of one release. It fits into one Raft log entry
/// (512 KiB), so one call can copy all variables, and is far below the limits of `execve` (2 MiB)
/// and of gRPC clients (4 MiB).
const MAX_TOTAL_BYTES: usize = 500 * 1024;

/// The maximum number of masked names.
const MAX_MASKED: usize = 500;

pub(super) fn set(
    state: &mut State,
    key: &EnvironmentKey,
    change: &VariableChange,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let diff = VariableDiff::new(state, key, change)?;

    if !state.replays(Old::UNLIMITED_VARIABLES) {
        diff.check_size(key)?;
    }
    let VariableDiff {
        base,
        before,
        after,
    } = diff;
    let description = describe(&before, &after);
    let build = base
        .as_ref()
        .and_then(|id| state.releases.get(id)?.build.clone());
    let active = &reference::environment(state, key)?.active;
    let inactive_base = base.filter(|id| active.as_ref() != Some(id));
    update_write_only(state, key, change);
    let release = release::create(state, key, build, after, description.clone(), actor);
    // The event has only the names, because the values may be secrets.
    let event = event::release::variables_changed(description.clone());
    state.record(actor, Some(key), release.as_str(), event);
    Ok(Detail::Variables {
        release,
        description,
        inactive_base,
    })
}

/// A name stays write-only for as long as any release has a value for it.
fn update_write_only(state: &mut State, key: &EnvironmentKey, change: &VariableChange) {
    let Some(environment) = state.environments.get(key) else {
        return;
    };
    let has_value = |name: &&Arc<str>| {
        let mut releases = state.releases_of(key);
        environment.variables.contains_key(*name)
            || releases.any(|it| it.variables.contains_key(*name))
    };
    let new = change.set.keys().filter(|_| change.write_only);
    let names = environment
        .write_only
        .iter()
        .filter(has_value)
        .chain(new)
        .cloned()
        .collect();
    state.environments[key].write_only = names;
}

impl VariableChange {
    /// Removes the variables that users cannot set, unless `replace` would then delete all others.
    /// Returns their names, each with the reason.
    pub fn skip_reserved(&mut self) -> Vec<(Arc<str>, &'static str)> {
        let with_reason = |name: &Arc<str>| Some((name.clone(), reservation(name)?.0));
        let skipped: Vec<_> = self.set.keys().filter_map(with_reason).collect();
        if skipped.len() == self.set.len() && self.replace {
            return Vec::new();
        }
        self.set.retain(|name, _| reservation(name).is_none());
        skipped
    }

    /// Checks the size limit before the change is proposed. `apply` never sees a change that is
    /// too large for a log entry. Other rejections are left to `apply`.
    ///
    /// # Errors
    /// The new release would exceed the limit.
    pub fn check_size(&self, state: &State, key: &EnvironmentKey) -> Result<(), Rejection> {
        VariableDiff::new(state, key, self).map_or(Ok(()), |diff| diff.check_size(key))
    }
}

/// The variables of a release before and after a valid change.
struct VariableDiff {
    base: Option<ReleaseId>,
    before: Variables,
    after: Variables,
}

impl VariableDiff {
    fn new(
        state: &State,
        key: &EnvironmentKey,
        change: &VariableChange,
    ) -> Result<Self, Rejection> {
        let environment = writable_environment(state, key)?;
        let VariableChange {
            set,
            unset,
            replace,
            base,
            ..
        } = change;
        check(change)?;
        let base_id = match base {
            Some(base) => Some(reference::release(state, environment, base)?),
            None => environment.newest_release.clone(),
        };
        let explicit_base = base_id.as_ref().filter(|_| base.is_some());
        let base_release = explicit_base.and_then(|id| state.releases.get(id));
        let before = base_release.map_or(&environment.variables, |release| &release.variables);
        let mut after = if *replace {
            // A list that was read from the cluster cannot have the write-only variables.
            let all = before.clone().into_iter();
            all.filter(|(name, _)| environment.write_only.contains(name))
                .collect()
        } else {
            before.clone()
        };
        for name in unset {
            // Removing an unset variable is not an error, so that scripts are idempotent.
            after.remove(name);
        }
        after.extend(
            set.iter()
                .filter(|(name, _)| !change.only_missing || !before.contains_key(*name))
                .map(|(name, value)| (name.clone(), value.clone())),
        );
        if after.len() > MAX_VARIABLES {
            return Err(Rejection::new(
                Code::LimitReached,
                format!("{} variables are more than {MAX_VARIABLES}", after.len()),
            ));
        }
        Ok(Self {
            base: base_id,
            before: before.clone(),
            after,
        })
    }

    /// Checks the total size. A release that was stored before the limit existed may change as long
    /// as it does not grow. Other commands need no such check, because they copy the variables of
    /// an existing release.
    fn check_size(&self, key: &EnvironmentKey) -> Result<(), Rejection> {
        let size = total_bytes(&self.after);
        if size <= MAX_TOTAL_BYTES.max(total_bytes(&self.before)) {
            return Ok(());
        }
        let message = format!(
            "the variables of {key} would total {size} bytes; the limit per release is {MAX_TOTAL_BYTES}"
        );
        Err(Rejection::new(Code::LimitReached, message).hint(format!(
            "move large values to files, or remove some: fleet env unset NAME -a {} -e {}",
            key.app, key.name
        )))
    }
}

fn total_bytes(variables: &Variables) -> usize {
    variables
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum()
}

/// Masks the names in `set` and unmasks those in `unset`. The CLI hides the value of a masked
/// variable on a terminal. A name may be masked before the variable exists.
pub(super) fn mask(
    state: &mut State,
    key: &EnvironmentKey,
    set: &BTreeSet<Arc<str>>,
    unset: &BTreeSet<Arc<str>>,
) -> Result<Detail, Rejection> {
    let environment = writable_environment(state, key)?;
    let mut masked = environment.masked_variables.clone();
    for name in set {
        check_name(name)?;
        masked.insert(name.clone());
    }
    for name in unset {
        if masked.remove(name).is_none() {
            let existing = environment.masked_variables.iter().map(|name| &**name);
            return Err(Rejection::unknown(
                Code::UnknownVariable,
                "masked variable",
                name,
                existing,
            ));
        }
    }
    if masked.len() > MAX_MASKED {
        return Err(Rejection::new(
            Code::LimitReached,
            format!("{} masked names are more than {MAX_MASKED}", masked.len()),
        ));
    }
    let index = state.index;
    if let Some(environment) = state.environments.get_mut(key) {
        environment.masked_variables = masked;
        environment.revision = index;
    }
    Ok(Detail::Done)
}

/// Returns a description such as `env add:A change:B remove:C`, with sorted names in each group.
pub(super) fn describe(before: &Variables, after: &Variables) -> String {
    let added = after.keys().filter(|name| !before.contains_key(*name));
    let changed = after
        .iter()
        .filter(|(name, value)| before.get(*name).is_some_and(|old| old != *value))
        .map(|(name, _)| name);
    let removed = before.keys().filter(|name| !after.contains_key(*name));
    let mut description = "env".to_owned();
    let words = added
        .map(|name| ("add", name))
        .chain(changed.map(|name| ("change", name)))
        .chain(removed.map(|name| ("remove", name)));
    for (verb, name) in words {
        description.push_str(&format!(" {verb}:{name}"));
    }
    description
}

fn check(change: &VariableChange) -> Result<(), Rejection> {
    let VariableChange {
        set,
        unset,
        replace,
        ..
    } = change;
    if set.is_empty() && unset.is_empty() && !replace {
        return Err(Rejection::new(Code::InvalidValue, "no variable is named")
            .hint("fleet env set NAME=VALUE"));
    }
    if let Some(name) = set.keys().find(|name| unset.contains(*name)) {
        return Err(Rejection::new(
            Code::InvalidValue,
            format!("{name} is both set and unset"),
        ));
    }
    for (name, value) in set {
        check_name(name)?;
        if value.contains('\0') {
            return Err(Rejection::new(
                Code::InvalidValue,
                format!("the value of {name} contains a NUL byte"),
            ));
        }
        if value.len() > MAX_VALUE_BYTES {
            return Err(Rejection::new(
                Code::InvalidValue,
                format!(
                    "the value of {name} has {} bytes, {MAX_VALUE_BYTES} at most",
                    value.len()
                ),
            ));
        }
    }
    Ok(())
}

fn check_name(name: &str) -> Result<(), Rejection> {
    let Some(problem) = name_problem(name) else {
        return Ok(());
    };
    let message = format!("variable name {name:?} {problem}");
    let syntax = "letters, digits, _, . and -, beginning with a letter or _";
    let hint = reservation(name).map_or(syntax, |(_, hint)| hint);
    Err(Rejection::new(Code::InvalidName, message).hint(hint))
}

fn name_problem(name: &str) -> Option<&'static str> {
    // Allow names such as `spring.profiles.active`: shells cannot use them, but frameworks do.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    if name.is_empty() {
        Some("is empty")
    } else if name.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '.' | '-'))
        || !name.chars().all(is_allowed)
    {
        Some("is not the name of a variable")
    } else if name.len() > 255 {
        Some("is too long")
    } else {
        reservation(name).map(|(reason, _)| reason)
    }
}

/// Returns why users cannot set a well-formed name, and the remedy.
fn reservation(name: &str) -> Option<(&'static str, &'static str)> {
    if name.starts_with("LD_") {
        // The dynamic loader evaluates these before the app starts.
        let hint = "set it in the Dockerfile or in the command of the service";
        Some(("is reserved for the dynamic loader", hint))
    } else if name == "PORT" {
        let hint = "omit it; to choose a port, use the key port of the service in the manifest";
        Some(("is set by fleet", hint))
    } else if SYSTEM_VARIABLES.contains(&name) {
        Some(("is set by fleet", "omit it, or use another name"))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_contain_dots_and_dashes_but_not_be_malformed_or_reserved() {
        for name in ["A", "_a1", "spring.profiles.active", "FOO-BAR"] {
            assert_eq!(name_problem(name), None, "{name}");
        }
        for name in [
            "", "1A", ".A", "-A", "A B", "A=B", "A\n", "Ä", "LD_A", "PORT",
        ] {
            assert!(name_problem(name).is_some(), "{name:?}");
        }
    }
}
