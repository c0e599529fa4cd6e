//! Rules for the source code that the compiler does not check.
//!
//! A rule only reads the sources. When it fails, it prints the files and the reason for the rule.
//! `docs/architecture.md` lists the rules; change both in one commit.

mod cycles;
mod dependencies;
mod examples;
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

#[test]
fn crates_have_only_allowed_dependencies() {
    check(
        dependencies::between_crates,
        "the model does no I/O, the client contains no server code, and the control, worker and \
         ingress processes communicate only through messages (docs/architecture.md)",
    );
}

#[test]
fn only_the_raft_crate_uses_openraft() {
    check(
        dependencies::openraft,
        "openraft is a pre-release whose API changes often",
    );
}

#[test]
fn files_have_no_import_cycles() {
    check(
        cycles::between_files,
        "files in a cycle cannot be understood one at a time; move what they share to another file",
    );
}

#[test]
fn subjects_import_in_one_direction() {
    check(
        cycles::between_subjects,
        "the lib.rs of the crate lists its layers; move the imported item down, or its user up",
    );
}

#[test]
fn files_have_at_most_500_lines() {
    check(
        style::long_files,
        "a longer file usually covers several topics; split it by topic",
    );
}

#[test]
fn no_file_is_named_mod_rs() {
    check(
        style::mod_rs_files,
        "the name mod.rs does not identify the module; use foo.rs beside foo/",
    );
}

#[test]
fn only_the_supervisor_has_unsafe_code() {
    check(
        style::unsafe_code,
        "unsafe code is needed only to start processes (clone, exec, namespaces, file descriptors), \
         which node/supervisor does",
    );
}

#[test]
fn no_code_is_unfinished() {
    check(
        style::unfinished_code,
        "todo!, unimplemented! and dbg! must not ship; implement the case or return a typed error",
    );
}

#[test]
fn tests_do_not_sleep() {
    check(
        style::sleeps_in_tests,
        "a fixed sleep is too short on a busy machine and too long on an idle one; \
         poll for the condition with a deadline (fleet_cluster_tests::wait)",
    );
}

#[test]
fn referenced_documents_exist() {
    check(
        style::missing_documents,
        "comments and messages must not refer to a page that was renamed or deleted",
    );
}

fn check(rule: Rule, reason: &str) {
    let lines: Vec<String> = rule(&Workspace::load())
        .iter()
        .map(|violation| format!("  {}: {}", violation.path, violation.message))
        .collect();
    assert!(
        lines.is_empty(),
        "\n{}\nreason: {reason}\n",
        lines.join("\n")
    );
}
