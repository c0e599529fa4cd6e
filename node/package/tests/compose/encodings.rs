//! The byte order mark of a file selects its encoding, in a directory and in a commit.

use std::fs;

use fleet_package::{Options, PackOutput, Source};

use crate::project::commit;

const FILES: [(&str, &str); 5] = [
    ("fleet.yml", "# café\nservices: {web: {build: .}}\n"),
    ("Dockerfile", "FROM scratch\nCOPY . /\n"),
    (".dockerignore", "secret\n"),
    ("secret", "a"),
    ("code", "a"),
];

/// Packs the files as a directory and as a commit.
fn pack(encode: impl Fn(&str, &str) -> Vec<u8>) -> [PackOutput; 2] {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in FILES {
        fs::write(directory.path().join(name), encode(name, text)).unwrap();
    }
    let sources = [
        Source::Directory(directory.path().into()),
        commit(directory.path()),
    ];
    sources.map(|source| fleet_package::pack(&source, &Options::default()).unwrap())
}

#[test]
fn files_with_a_mark_are_read_in_its_encoding() {
    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| text.into(),
        |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for encode in encodings {
        for packed in pack(|_, text| encode(&format!("\u{feff}{text}"))) {
            assert!(packed.package.is_some(), "{:?}", packed.report.problems);
            assert_eq!(packed.inputs.unwrap().manifest, FILES[0].1);
            let has = |name: &str| packed.files.iter().any(|(path, _)| path == name);
            assert!(has("code") && !has("secret"), "{:?}", packed.files);
        }
    }
}

#[test]
fn a_comment_in_latin_1_is_accepted_except_in_the_manifest() {
    for (file, is_accepted) in [("fleet.yml", false), (".dockerignore", true)] {
        let encode = |name: &str, text: &str| {
            let end: &[u8] = if name == file { b"\n# caf\xe9" } else { b"" };
            [text.as_bytes(), end].concat()
        };
        for packed in pack(encode) {
            assert_eq!(packed.package.is_some(), is_accepted, "{file}");
            assert!(packed.files.iter().all(|(path, _)| path != "secret") || !is_accepted);
            if !is_accepted {
                assert_eq!(
                    packed.report.problems[0].message,
                    "fleet.yml is not UTF-8 text"
                );
            }
        }
    }
}
