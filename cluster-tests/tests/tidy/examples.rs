//! Examples of what the rules for the source code report and accept.

use std::collections::BTreeSet;

use crate::source::Workspace;
use crate::{Rule, client, cycles, dependencies, manual, style};

/// Checks that the rule reports all files in `invalid` and none in `valid`.
fn expect(rule: Rule, invalid: &[(&str, &str)], valid: &[(&str, &str)]) {
    let violations = rule(&Workspace::from_files(&[invalid, valid].concat()));
    let reported: BTreeSet<&str> = violations.iter().map(|v| v.path.as_str()).collect();
    assert_eq!(reported, invalid.iter().map(|(path, _)| *path).collect());
}

#[test]
fn forbidden_dependencies_are_reported() {
    expect(
        dependencies::between_crates,
        &[
            ("client/src/a.rs", "use fleet_model::Id;"),
            ("model/Cargo.toml", "[dependencies]\ntokio = '1'"),
            ("node/control/src/a.rs", "use {fleet_ingress::A, crate::b};"),
            ("node/control/src/b.rs", "fn f() { log!(fleet_worker::A) }"),
            ("node/raft/src/a.rs", "use fleet_model::State;"),
            (
                "node/worker/Cargo.toml",
                "[dependencies]\nfleet-control = '1'",
            ),
        ],
        &[
            ("node/control/src/c.rs", "use fleet_raft::Handle;"),
            ("node/ingress/tests/a.rs", "use fleet_ingress::A;"),
        ],
    );
    expect(
        dependencies::openraft,
        &[("node/control/src/a.rs", "type T = openraft::Vote;")],
        &[("node/raft/src/a.rs", "type T = openraft::Vote;")],
    );
}

#[test]
fn node_code_in_the_client_is_reported() {
    const ENABLES: &str = "[dependencies]\nfleet-images = { features = ['node'] }";
    const GATED: &str = r#"#[cfg(feature = "node")] mod unpack; mod encode;"#;
    expect(
        client::node_code,
        &[
            ("client/Cargo.toml", "[dependencies]\nfleet-local = '1'"),
            ("node/exec/Cargo.toml", "[dependencies]\nrocksdb = '1'"),
            ("node/package/Cargo.toml", ENABLES),
            ("client/src/a.rs", "use fleet_images::{layer::unpack, A};"),
            ("node/package/src/a.rs", "use fleet_images::unpack::A;"),
            (
                "client/src/b.rs",
                "use fleet_images::layer; fn f() { layer::unpack() }",
            ),
        ],
        &[
            ("node/images/src/lib.rs", GATED),
            ("node/images/src/layer.rs", GATED),
            ("node/worker/Cargo.toml", ENABLES),
            ("node/worker/src/a.rs", "use fleet_images::layer::unpack;"),
            ("client/src/c.rs", "use fleet_images::layer::encode;"),
            ("client/src/d.rs", "use fleet_exec::unpack;"),
        ],
    );
}

#[test]
fn import_cycles_are_reported() {
    expect(
        cycles::between_files,
        &[
            ("x/src/a.rs", "use crate::b::Renamed;"),
            ("x/src/b.rs", "pub use inner::B as Renamed;"),
            ("x/src/b/inner.rs", "fn f() { log!(super::super::c::f()) }"),
            ("x/src/c.rs", "mod inline { use super::super::d::D; }"),
            ("x/src/d.rs", "pub use self::inner::*;"),
            ("x/src/d/inner.rs", "pub struct D(crate::a::A);"),
        ],
        &[
            ("x/src/lib.rs", "#[cfg(test)] mod testing;"),
            // Imports between a parent and its child are not a cycle.
            ("x/src/e.rs", "use child::C; use crate::{f, testing};"),
            ("x/src/e/child.rs", "use super::E; use crate::a::A;"),
            // A string in a macro is not an import.
            ("x/src/g.rs", r#"m!("crate::h::H");"#),
            ("x/src/h.rs", "use crate::g::G;"),
            // Imports in test code do not count.
            ("x/src/f.rs", "#[cfg(test)] mod tests { use crate::e::E; }"),
            ("x/src/testing.rs", "use crate::e::E;"),
        ],
    );
}

#[test]
fn cycles_through_folders_are_reported() {
    expect(
        cycles::between_files,
        &[
            // The parent calls its child without `use`.
            ("x/src/a.rs", "fn f() { child::f() }"),
            ("x/src/a/child.rs", "use crate::b::B;"),
            ("x/src/b.rs", "use crate::a::A;"),
            // `d` needs only an item of the child, but has it from `c`.
            ("x/src/c.rs", "pub use child::C; use crate::d::D;"),
            ("x/src/d.rs", "use crate::c::C;"),
            // The root only passes the items on.
            ("x/src/e.rs", "use crate::F;"),
            ("x/src/f.rs", "use crate::E;"),
        ],
        &[
            ("x/src/lib.rs", "pub use self::{e::E, f::F};"),
            ("x/src/c/child.rs", "pub struct C;"),
            // A variable with the name of a module is not an import.
            ("x/src/g.rs", "fn f(child: u8) { drop(child) }"),
            ("x/src/g/child.rs", "use crate::h::H;"),
            ("x/src/h.rs", "use crate::g::G;"),
        ],
    );
}

#[test]
fn cycles_between_subjects_are_reported() {
    expect(
        cycles::between_subjects,
        &[
            ("model/src/a/one.rs", "use crate::b::B;"),
            ("model/src/b/two.rs", "use crate::a::A;"),
        ],
        &[
            ("model/src/lib.rs", ""),
            ("model/src/a.rs", "pub struct A;"),
            ("model/src/b.rs", "pub struct B;"),
            ("model/src/c.rs", "use crate::{a::A, b::B};"),
        ],
    );
}

#[test]
fn decisions_by_an_older_format_are_reported() {
    let asks = "fn f() -> bool { state.replays(Old::NO_SLEEP) }";
    expect(
        style::old_rules,
        &[("model/src/plan/a.rs", asks), ("model/src/route.rs", asks)],
        &[
            ("model/src/command/a.rs", asks),
            ("model/src/plan/b.rs", ""),
        ],
    );
}

#[test]
fn style_violations_are_reported() {
    expect(
        style::long_files,
        &[
            ("x/src/a.rs", &"fn f() {}\n".repeat(501)),
            (
                "x/src/c.rs",
                &format!(
                    "const A: u8 = 1;\nfn f() {{\n{}}}",
                    "    g();\n".repeat(500)
                ),
            ),
        ],
        &[
            ("x/src/b.rs", &"fn f() {}\n".repeat(500)),
            (
                "x/src/d.rs",
                &format!("pub enum E {{\n{}}}", "    V,\n".repeat(600)),
            ),
        ],
    );
    expect(style::mod_rs_files, &[("x/src/a/mod.rs", "")], &[]);
    expect(
        style::unsafe_code,
        &[("node/container/src/a.rs", "fn f() { unsafe { g() } }")],
        &[("node/supervisor/src/a.rs", "fn f() { unsafe { g() } }")],
    );
    expect(
        style::unfinished_code,
        &[("x/src/a.rs", "fn f() { todo!() }")],
        &[("x/src/b.rs", "fn f() { Status::unimplemented(text) }")],
    );
    expect(
        style::sleeps_in_tests,
        &[
            ("x/tests/a.rs", "fn f() { std::thread::sleep(d) }"),
            (
                "x/src/a.rs",
                "#[cfg(test)] mod t { fn f() { time::sleep(d) } }",
            ),
        ],
        &[
            ("x/src/b.rs", "fn f() { time::sleep(d) }"),
            ("cluster-tests/src/wait.rs", "fn f() { time::sleep(d) }"),
        ],
    );
}

#[test]
fn missing_documents_are_reported() {
    // Written in two parts, so that the rule does not report this file.
    let missing = concat!("// See docs/", "missing.md.");
    expect(
        style::missing_documents,
        &[("x/src/a.rs", missing)],
        &[
            ("x/src/b.rs", "// `docs/reference/api.md`"),
            ("docs/reference/api.md", ""),
        ],
    );
}

#[test]
fn broken_links_are_reported() {
    let page = "# The `a` page: one\n[a](#the-a-page-one) [b](docs/b.svg) [c](https://example.org)";
    expect(
        manual::broken_links,
        &[
            ("x/anchor.md", "[a](../a.md#two)"),
            ("x/comment.md", "[a](../a.md#comment)"),
            ("x/directory.md", "[a](../docs/)"),
            ("x/file.md", "[a](a.md)"),
            ("x/unlisted.md", "[a](../b.md)"),
        ],
        &[
            ("a.md", &format!("{page}\n```sh\n# comment\n[a](b)\n```")),
            ("b.md", ""),
            ("docs/SUMMARY.md", "[a](../a.md)"),
            ("docs/b.svg", ""),
        ],
    );
}

#[test]
fn missing_sources_are_reported() {
    let (page, source) = (("docs/architecture.md", "`x/src/a.rs`"), ("x/src/a.rs", ""));
    expect(manual::missing_sources, &[page], &[]);
    expect(manual::missing_sources, &[], &[page, source]);
}

#[test]
fn exceeded_budgets_are_reported() {
    let (full, table) = ("word ".repeat(900), "| key |\n".repeat(35_000));
    let over = format!("{full} more");
    expect(manual::word_budgets, &[("README.md", &over)], &[]);
    expect(
        manual::word_budgets,
        &[],
        &[("README.md", &full), ("docs/reference/cli.md", &table)],
    );
}
