//! Values of the manifest that refer to the variables of resources and links, such as
//! `ADDRESS=${DB_HOST}:${DB_PORT}`.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    build::Build,
    ids::ServiceName,
    manifest::Variables,
    process::assignment::{LocalVariable, ProcessVariables},
    state::dependencies::{Dependencies, PORT_MARK},
};

/// Returns the variables of a service that have such references, each with the names that are
/// filled in. A name that the release sets keeps that value.
pub(crate) fn references(
    build: &Build,
    service: &ServiceName,
    variables: &Variables,
) -> BTreeMap<String, BTreeSet<String>> {
    let spec = build.manifest.services.get(service);
    if spec.is_none_or(|it| it.resources.is_empty() && it.links.is_empty()) {
        return BTreeMap::new();
    }
    let all = build.service_variables(service, variables);
    let supplier = |name: &String| {
        let it = all.get(name)?;
        (it.value.is_none() && !variables.contains_key(name.as_str())).then_some(&it.origin)
    };
    let mut found = BTreeMap::new();
    for (name, variable) in all.iter().filter(|(_, it)| it.value.is_some()) {
        let suppliers = BTreeSet::from_iter(variable.uses.iter().filter_map(supplier)).len();
        // A `LocalVariable` has the loopback port of only one destination.
        if suppliers == 1 || suppliers > 1 && build.gets_own_network(service) {
            let used = variable.uses.iter().filter(|it| supplier(it).is_some());
            found.insert(name.clone(), used.cloned().collect());
        }
    }
    found
}

/// Expands those variables again. `process` must have the values of the resources and links.
pub(super) fn fill_in(
    build: &Build,
    service: &ServiceName,
    release: Dependencies<'_>,
    process: &mut ProcessVariables,
) {
    let references = references(build, service, release.variables);
    if references.is_empty() {
        return;
    }
    // The manifest of the build still has the references, but its addresses have no values.
    let addresses = release.manifest.addresses.by_name.iter();
    let addresses = addresses.filter_map(|(name, it)| Some((name.as_str(), it.value.as_deref()?)));
    let mut extended = Variables::from_iter(addresses);
    extended.extend(release.variables.clone());
    for name in references.values().flatten() {
        let local = process.local.get(name).map(|it| it.parts.join(PORT_MARK));
        if let Some(value) = local.as_ref().or(process.text.get(name)) {
            extended.insert(name.as_str().into(), value.as_str().into());
        }
    }
    for (name, variable) in build.service_variables(service, &extended) {
        let (Some(used), Some(value)) = (references.get(&name), variable.value) else {
            continue;
        };
        match used.iter().find_map(|it| process.local.get(it)).cloned() {
            Some(local) if value.contains(PORT_MARK) => {
                let parts = value.split(PORT_MARK).map(str::to_owned).collect();
                process.set_local(name, LocalVariable { parts, ..local });
            }
            _ => process.set(name, value),
        }
    }
}
