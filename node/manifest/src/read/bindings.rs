//! Checks the `resources` of each service.

use fleet_model::{
    builtin::SYSTEM_VARIABLES,
    manifest::{Binding, Credential, Piece, variable_names_in},
};

use super::super::{
    Report,
    fields::Fields,
    node::{Node, Value},
};

const PARTS: &str = "{url}, {host}, {port}, {user}, {password} or {database}";

pub(super) fn check(top: &Fields<'_>, report: &mut Report) {
    let resources = top.nested("resources");
    let known: Vec<_> = resources.names().collect();
    for (_, service) in top.nested("services").entries() {
        let entries = Fields::of(service).get("resources");
        let entries = entries.map(Node::one_or_many).unwrap_or_default();
        let bindings = entries.iter().filter_map(|node| match &node.value {
            Value::Text(text) => Some((node, Binding::parse(text))),
            _ => None,
        });
        let bindings: Vec<_> = bindings.collect();
        for &(node, binding) in &bindings {
            let resource = binding.resource;
            let unknown =
                |advice| node.error(format!("there is no resource {resource:?}; {advice}"));
            if known.is_empty() {
                // Only warn, because version 0.1.0 accepted references without a `resources`
                // section. After an error, do not even warn: the error may be why the section is
                // missing.
                if report.errors.is_empty() {
                    report.warn(|| unknown("add it to `resources`".to_owned()));
                }
            } else if known.contains(&resource) {
                check_variable(node, binding, report);
            } else {
                let error = unknown(format!("use one of: {}", known.join(", ")));
                report.errors.push(error);
            }
        }
        warn_of_missing_passwords(&resources, &bindings, report);
    }
}

fn check_variable(node: &Node, binding: Binding<'_>, report: &mut Report) {
    let (resource, Some(variable)) = (binding.resource, binding.variable) else {
        return;
    };
    if !is_assignable(variable) {
        report.errors.push(node.error(format!(
            "{variable:?} cannot be the variable of a resource; use a name such as DATABASE_URL"
        )));
    } else if binding.variables().is_empty() {
        report.errors.push(node.error(format!(
            "the value of {variable} must be a scheme such as postgresql://, or text with {PARTS}, \
             and without other braces"
        )));
    } else if binding.template.is_none() && Credential::expected_in(variable).is_none() {
        report.warn(|| {
            node.error(format!(
                "{variable} gets the whole URL of {resource}; to choose its value, write \
                 \"{resource}:{variable}=PART\" with {PARTS}"
            ))
        });
    }
}

/// Whether `name` is a valid variable name that fleet does not set itself.
fn is_assignable(name: &str) -> bool {
    variable_names_in(&format!("${{{name}}}")).eq([name]) && !SYSTEM_VARIABLES.contains(&name)
}

/// The Redis of Convox, whose manifests fleet accepts, has no password, so its apps may ask only for
/// the address.
fn warn_of_missing_passwords(
    resources: &Fields<'_>,
    bindings: &[(&Node, Binding<'_>)],
    report: &mut Report,
) {
    let gives_password = |binding: Binding<'_>| {
        let mut pieces = binding.variables().into_iter().flat_map(|(_, value)| value);
        pieces.any(|piece| match piece {
            Piece::Credential(part) => matches!(part, Credential::Url | Credential::Password),
            Piece::AfterScheme => true,
            Piece::Text(_) => false,
        })
    };
    for name in resources.names() {
        let fields = resources.nested(name);
        let mut own = bindings.iter().filter(|(_, it)| it.resource == name);
        if let Some((node, _)) = own.clone().next()
            && matches!(fields.text("type").as_deref(), Some("redis" | "valkey"))
            && fields.nested("options").flag("password") != Some(false)
            && !own.any(|(_, binding)| gives_password(*binding))
        {
            report.warn(|| {
                node.error(format!(
                    "the service does not get the password of {name}, so Redis will answer NOAUTH; \
                     add \"{name}:REDIS_PASSWORD\", or give {name} the option `password: false`"
                ))
            });
        }
    }
}
