//! Reads a service's `securityContext`, whose keys are those of Kubernetes.

use std::collections::BTreeSet;

use fleet_model::manifest::SecurityContext;

use super::super::{ManifestError, check, fields::Fields, keys::SECURITY, node::Node, values};

pub(super) fn read(node: &Node) -> Result<SecurityContext, ManifestError> {
    let errors = check::section(node, "securityContext", SECURITY, node.at);
    errors.into_iter().next().map_or(Ok(()), Err)?;
    let fields = Fields::of(node);
    let profile = fields.text("seccompProfile");
    let profile = profile.or_else(|| fields.nested("seccompProfile").text("type"));
    Ok(SecurityContext {
        run_as_non_root: fields.flag("runAsNonRoot") == Some(true),
        run_as_user: fields.number("runAsUser"),
        run_as_group: fields.number("runAsGroup"),
        read_only_root: fields.flag("readOnlyRootFilesystem") == Some(true),
        no_new_privileges: fields.flag("allowPrivilegeEscalation") == Some(false),
        add_capabilities: capabilities(&fields, "add")?,
        drop_capabilities: capabilities(&fields, "drop")?,
        unconfined: profile.is_some_and(|profile| profile.eq_ignore_ascii_case("Unconfined")),
    })
}

fn capabilities(fields: &Fields<'_>, key: &str) -> Result<BTreeSet<String>, ManifestError> {
    let Some(node) = fields.nested("capabilities").get(key) else {
        return Ok(BTreeSet::new());
    };
    let normalise = |name: &String| {
        name.to_ascii_uppercase()
            .trim_start_matches("CAP_")
            .to_owned()
    };
    Ok(values::texts(node, key)?.iter().map(normalise).collect())
}
