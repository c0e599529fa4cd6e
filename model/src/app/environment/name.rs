//! Validates the names of new environments.

use crate::{
    Rejection,
    ids::{AppName, EnvironmentName},
    rejection::Code,
};

/// Rejects names that [`EnvironmentName::parse`] accepts but that are ambiguous on the command
/// line: reserved words and names that look like a commit hash.
pub fn check_name(app: &AppName, name: &EnvironmentName) -> Result<(), Rejection> {
    let text = name.as_str();
    let hex = text.len() >= 7 && text.bytes().all(|b| b.is_ascii_hexdigit());
    let problem = if reserved(text) {
        "is a reserved word"
    } else if hex {
        "looks like a commit id"
    } else {
        return Ok(());
    };
    Err(Rejection::new(
        Code::InvalidName,
        format!("environment name {text:?} {problem}"),
    )
    .hint(format!(
        "choose another: fleet env create {text}-env -a {app}"
    )))
}

fn reserved(name: &str) -> bool {
    RESERVED.binary_search(&name).is_ok()
}

/// Subcommands of `fleet env`, words that stand for a release (such as `active`), and words
/// reserved for future use. The list is sorted. The CLI has its own lists of these words.
const RESERVED: &[&str] = &[
    "activate",
    "active",
    "all",
    "autoscaling",
    "cache",
    "cancel",
    "cert",
    "clone",
    "create",
    "deactivate",
    "describe",
    "destroy",
    "edit",
    "export",
    "get",
    "guard",
    "healthcheck",
    "help",
    "import",
    "limits",
    "list",
    "load",
    "lock",
    "maintenance",
    "mask",
    "newrelic",
    "nfs",
    "none",
    "previous",
    "promote",
    "protected",
    "recycling",
    "redirect",
    "rename",
    "restart",
    "rollback",
    "scale",
    "sectionio",
    "set",
    "solr",
    "unload",
    "unlock",
    "unset",
    "varnish",
    "wait",
    "whitelist",
    "workers",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_words_are_sorted_for_the_search() {
        assert!(RESERVED.is_sorted());
        assert!(reserved("autoscaling") && !reserved("staging"));
    }
}
