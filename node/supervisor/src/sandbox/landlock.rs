//! Restricts the files, ports, signals and abstract sockets that a process may use.

use std::{
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use landlock::{
    ABI, Access as _, AccessFs, AccessNet, BitFlags, CompatLevel, Compatible as _, NetPort,
    PathBeneath, PathFd, Ruleset, RulesetAttr as _, RulesetCreated, RulesetCreatedAttr as _,
    RulesetError, Scope,
};

use super::super::spec::Landlock;

/// The newest supported ABI. Older kernels enforce the rights that they know.
const NEWEST: ABI = ABI::V6;

/// Builds the ruleset. Returns `None` on a kernel without Landlock. `fifos` are the outputs of the
/// process, which it may reopen. With `scope_signals`, it can signal only itself and its
/// descendants.
pub(super) fn ruleset(
    rules: &Landlock,
    fifos: &[&Path],
    scope_signals: bool,
) -> Result<Option<OwnedFd>, RulesetError> {
    let mut scope = BitFlags::from(Scope::AbstractUnixSocket);
    scope.set(Scope::Signal, scope_signals);
    let mut ruleset = Ruleset::default()
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(AccessFs::from_all(NEWEST))?
        .handle_access(AccessNet::BindTcp)?
        .scope(scope)?
        .create()?;
    let read = AccessFs::ReadFile | AccessFs::ReadDir;
    // A process may write to devices and control them, but not create them.
    let write = AccessFs::from_all(NEWEST)
        & !(AccessFs::MakeChar | AccessFs::MakeBlock | AccessFs::Execute);
    ruleset = allow(ruleset, &rules.read, read)?;
    ruleset = allow(ruleset, &rules.execute, read | AccessFs::Execute)?;
    ruleset = allow(ruleset, &rules.write, write)?;
    let fifos: Vec<PathBuf> = fifos.iter().map(|path| path.to_path_buf()).collect();
    ruleset = allow(ruleset, &fifos, AccessFs::ReadFile | AccessFs::WriteFile)?;
    for port in &rules.bind_tcp {
        ruleset = ruleset.add_rule(NetPort::new(*port, AccessNet::BindTcp))?;
    }
    Ok(ruleset.into())
}

fn allow(
    mut ruleset: RulesetCreated,
    paths: &[PathBuf],
    access: BitFlags<AccessFs>,
) -> Result<RulesetCreated, RulesetError> {
    for path in paths {
        // A missing path needs no rule.
        let Ok(fd) = PathFd::new(path) else { continue };
        let access = if path.is_dir() {
            access
        } else {
            access & AccessFs::from_file(NEWEST)
        };
        ruleset = ruleset.add_rule(PathBeneath::new(fd, access))?;
    }
    Ok(ruleset)
}
