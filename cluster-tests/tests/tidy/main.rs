//! Rules for the source code that the compiler does not check.
//!
//! A rule only reads the sources. When it fails, it prints the files and the reason for the rule.
//! `docs/architecture.md` lists the rules; change both in one commit.

mod client;
mod cycles;
mod dependencies;
mod examples;
mod manual;
mod source;
mod style;

use source::Workspace;

pub(crate) struct Violation {
    pub(crate) path: String,
    pub(crate) message: String,
}

impl Violation {
    pub(crate) fn new(path: &str, message: impl Into<String>) -> Self {
        Self {
            path: path.to_owned(),
            message: message.into(),
        }
    }
}

type Rule = fn(&Workspace) -> Vec<Violation>;

/// Each rule with its reason.
const RULES: &[(Rule, &str)] = &[
    (
        dependencies::between_crates,
        "the model does no I/O, the client contains no server code, and the control, worker and \
         ingress processes communicate only through messages (docs/architecture.md)",
    ),
    (
        client::node_code,
        "the client is installed without the daemon, also on macOS; move what both need out of the \
         node's code",
    ),
    (dependencies::openraft, "the API of openraft changes often"),
    (
        cycles::between_files,
        "files in a cycle cannot be understood one at a time; move what they share to another file",
    ),
    (
        cycles::between_subjects,
        "the lib.rs of the crate lists its layers; move the imported item down, or its user up",
    ),
    (
        style::long_files,
        "a longer file usually covers several topics; split it by topic",
    ),
    (
        style::mod_rs_files,
        "the name mod.rs does not identify the module; use foo.rs beside foo/",
    ),
    (
        style::unsafe_code,
        "unsafe code is needed only to start processes (clone, exec, namespaces, file descriptors), \
         which node/supervisor does",
    ),
    (
        style::unfinished_code,
        "todo!, unimplemented! and dbg! must not ship; implement the case or return a typed error",
    ),
    (
        style::old_rules,
        "older data is migrated before anything is planned, routed or shown (docs/formats.md)",
    ),
    (
        style::sleeps_in_tests,
        "a fixed sleep is too short on a busy machine and too long on an idle one; \
         poll for the condition with a deadline (fleet_cluster_tests::wait)",
    ),
    (
        style::missing_documents,
        "comments and messages must not refer to a page that was renamed or deleted",
    ),
    (
        manual::broken_links,
        "the manual is read as files and as a site, which has only the pages in docs/SUMMARY.md",
    ),
    (
        manual::missing_sources,
        "the architecture page must lead to the code that it describes",
    ),
    (
        manual::word_budgets,
        "a longer manual is not read; leave something out, or move an algorithm to an ADR",
    ),
];

/// One test, because each has its own process, and parsing the sources takes most of the time.
#[test]
fn the_sources_follow_every_rule() {
    // `cargo test` would not mention them.
    if std::env::var_os("NEXTEST").is_none() {
        fleet_testing::skip_named(
            "scenarios",
            "they start real clusters; run ./dev test and ./dev test --rest",
        );
    }
    let workspace = Workspace::load();
    let mut report = String::new();
    for (rule, reason) in RULES {
        let violations = rule(&workspace);
        for Violation { path, message } in &violations {
            report += &format!("  {path}: {message}\n");
        }
        if !violations.is_empty() {
            report += &format!("reason: {reason}\n\n");
        }
    }
    assert!(report.is_empty(), "\n{report}");
}
