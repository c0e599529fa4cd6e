use std::collections::BTreeSet;

use super::*;
use crate::api::rule::Kind;

#[test]
fn every_method_has_a_row_and_every_change_a_request_id() {
    let pool = prost_reflect::DescriptorPool::decode(fleet_proto::V1_DESCRIPTORS).unwrap();
    let mut rows: BTreeSet<_> = METHODS.iter().map(|it| it.name).collect();
    // The agent serves `Local` on its socket.
    for service in pool.services().filter(|it| it.name() != "Local") {
        for method in service.methods() {
            let name = format!("{}.{}", service.name(), method.name());
            assert!(rows.remove(&*name), "{name} has no row");
            let rule = METHODS.iter().find(|it| it.name == name).unwrap().rule;
            let has = |field| method.input().get_field_by_name(field).is_some();
            assert!(!has("request_id") || rule.kind == Kind::Change, "{name}");
            assert_eq!(has("reveal"), rule.reveals_to.is_some(), "{name}");
            let is_scoped = match rule.target {
                Environment(_) => has("app") && has("environment"),
                App(_) | WholeApp(_) => has("app"),
                Named(_) => has("scope"),
                _ => true,
            };
            assert!(is_scoped, "the request of {name} does not name its scope");
        }
    }
    assert_eq!(rows, [].into());
}

/// The scenario `team::matrix` compares a running cluster with this table.
#[test]
fn the_reference_lists_every_rule() {
    const HEADER: &str = "| Method | Role | Scope | Also |\n|---|---|---|---|\n";
    let path = "../../docs/reference/permissions.md";
    let page = std::fs::read_to_string(path).unwrap();
    let rows: String = METHODS.iter().map(row).collect();
    let expected = [page.split_once(HEADER).unwrap().0, HEADER, &rows].concat();
    match std::env::var_os("UPDATE_DOCS") {
        Some(_) => std::fs::write(path, expected).unwrap(),
        None => assert!(
            page == expected,
            "{path} is outdated; run this test with UPDATE_DOCS=1"
        ),
    }
}

fn row(Method { name, rule, .. }: &Method) -> String {
    let scope = match rule.target {
        Public => "public",
        Anyone => "own",
        Visible => "visible",
        CreateApps => "create apps",
        Environment(_) | Process(_) => "environment",
        NewEnvironment(_) => "new environment",
        App(_) => "part of app",
        WholeApp(_) => "app",
        Named(_) => "named",
        Somewhere(_) => "anywhere",
        Cluster(_) => "cluster",
    };
    let role = rule
        .target
        .role()
        .map_or("none".to_owned(), |role| role.to_string());
    let also = [
        rule.needs_sign_in.then(|| "sign-in".to_owned()),
        rule.reveals_to.map(|role| format!("`reveal`: {role}")),
        (rule.kind != Kind::Read).then(|| "audited".to_owned()),
    ];
    format!(
        "| `{name}` | {role} | {scope} | {} |\n",
        Vec::from_iter(also.into_iter().flatten()).join(", ")
    )
}
