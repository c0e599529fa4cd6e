//! What differs between two releases. Values of variables never appear.

use std::time::Duration;

use fleet_model::{
    State,
    app::release::{Release, differing},
};
use fleet_proto::v1;
use similar::TextDiff;

/// After this time the diff is still correct, but longer than necessary.
const DIFF_TIMEOUT: Duration = Duration::from_millis(50);

pub(in crate::api) fn differences(
    state: &State,
    old: &Release,
    new: &Release,
) -> v1::CompareReleasesResponse {
    let manifest = |release: &Release| {
        let build = release.build.as_ref().and_then(|id| state.builds.get(id));
        build.map_or("", |build| build.manifest.text.as_str())
    };
    let diff = TextDiff::configure()
        .timeout(DIFF_TIMEOUT)
        .diff_lines(manifest(old), manifest(new));
    let mut response = v1::CompareReleasesResponse {
        manifest_diff: diff.unified_diff().missing_newline_hint(false).to_string(),
        ..Default::default()
    };
    for name in differing(&old.variables, &new.variables) {
        let list = match (
            old.variables.contains_key(name),
            new.variables.contains_key(name),
        ) {
            (false, _) => &mut response.added_variables,
            (_, false) => &mut response.removed_variables,
            _ => &mut response.changed_variables,
        };
        list.push(name.to_string());
    }
    response
}
