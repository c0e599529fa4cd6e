//! Malformed manifests, each with its expected error message in a separate file.

use std::{fs, path::Path};

use super::super::parse;

/// `tests/malformed/NAME.yml` must fail with the message in `NAME.txt`. `UPDATE_GOLDEN=1` writes
/// that file.
#[test]
fn malformed_manifests_give_the_expected_errors() {
    let directory = Path::new("tests/malformed");
    let mut manifest_count = 0;
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "yml") {
            continue;
        }
        manifest_count += 1;
        let error = parse(&fs::read_to_string(&path).unwrap())
            .err()
            .unwrap_or_else(|| panic!("accepted: {}", path.display()));
        let message = format!("fleet.yml: {error}\n");
        let golden = path.with_extension("txt");
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            fs::write(&golden, &message).unwrap();
        }
        let expected = fs::read_to_string(&golden).unwrap_or_default();
        assert_eq!(message, expected, "{}", path.display());
    }
    assert!(manifest_count >= 12, "{manifest_count} malformed manifests");
}
