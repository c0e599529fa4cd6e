//! Invalid archives and their error messages. `Tar::new` starts with an entry `fleet.yml`, so an
//! error in the next header is reported at that entry.

use super::{
    build::{Tar, gzip, header, with_checksum, zstd},
    *,
};

fn check(archive: &[u8], expected: &str) {
    assert_eq!(
        validate(archive, &Limits::default()),
        Err(expected.to_owned())
    );
}

#[test]
fn unsafe_and_overlong_names_are_refused() {
    let long = "x".repeat(256);
    let deep = "d/".repeat(64) + "f";
    let cases = [
        ("../x", r#"entry "../x" has .. in its name"#),
        ("a/../../x", r#"entry "a/../../x" has .. in its name"#),
        ("a/..", r#"entry "a/.." has .. in its name"#),
        ("/etc/x", r#"entry "/etc/x" has a name that begins with /"#),
        ("//x", r#"entry "//x" has a name that begins with /"#),
        (
            "a/",
            r#"entry "a/" is a non-directory with the name of a directory"#,
        ),
        (
            ".",
            r#"entry "." is a non-directory with the name of a directory"#,
        ),
        ("", r#"entry "" has an empty name"#),
    ];
    for (name, expected) in cases {
        check(&Tar::new().file(name, "x").end(), expected);
        check(&gzip(&Tar::new().file(name, "x").end()), expected);
        check(&zstd(&Tar::new().file(name, "x").end()), expected);
    }
    // A header cannot hold these names, so they are given as a pax record or a GNU long name.
    let long_names = [
        (
            long.as_str(),
            "has a name with a part of more than 255 bytes",
        ),
        (&deep, "is more than 64 directories deep"),
        ("a\0b", "has a NUL byte in its name"),
    ];
    for (name, problem) in long_names {
        let shown = name.escape_debug().to_string().replace("\\0", "\\\\x00");
        let expected = format!(r#"entry "{shown}" {problem}"#);
        check(
            &Tar::new().pax(&[("path", name)]).file("x", "x").end(),
            &expected,
        );
        let gnu = format!("{name}\0");
        check(
            &Tar::new()
                .entry(b'L', "long", "", gnu.as_bytes())
                .file("x", "x")
                .end(),
            &expected,
        );
    }
    let mut block = header(b'0', b"innocent", b"", 0);
    block[50] = b'!';
    check(
        &Tar::new().raw(with_checksum(block), b"").end(),
        r#"the archive is damaged at entry "fleet.yml": a name has bytes after its end"#,
    );
}

#[test]
fn the_prefix_field_is_checked_too() {
    let mut block = header(b'0', b"x", b"", 0);
    block[345..347].copy_from_slice(b"..");
    check(
        &Tar::new().raw(with_checksum(block), b"").end(),
        r#"entry "../x" has .. in its name"#,
    );
}

#[test]
fn escaping_links_and_invalid_hard_links_are_refused() {
    let cases = [
        (
            "l",
            "/etc",
            r#"entry "l" is a link that leaves the archive, to "/etc""#,
        ),
        (
            "l",
            "..",
            r#"entry "l" is a link that leaves the archive, to "..""#,
        ),
        (
            "a/l",
            "../../x",
            r#"entry "a/l" is a link that leaves the archive, to "../../x""#,
        ),
        (
            "l",
            "",
            r#"entry "l" is a link that leaves the archive, to """#,
        ),
        (
            "l",
            "a/../../x",
            r#"entry "l" is a link to "a/../../x", which has .. after a name and could leave the archive"#,
        ),
    ];
    for (name, target, expected) in cases {
        check(&Tar::new().symlink(name, target).end(), expected);
    }
    // The target appears to stay inside until the links in it are followed.
    check(
        &Tar::new()
            .symlink("s", ".")
            .symlink("t", "s/s/../../..")
            .end(),
        r#"entry "t" is a link to "s/s/../../..", which has .. after a name and could leave the archive"#,
    );
    check(
        &Tar::new().hard_link("h", "/etc/passwd").end(),
        r#"entry "h" is a link that leaves the archive, to "/etc/passwd""#,
    );
    check(
        &Tar::new().hard_link("h", "../canary").end(),
        r#"entry "h" is a link that leaves the archive, to "../canary""#,
    );
    check(
        &Tar::new().hard_link("h", "later").file("later", "").end(),
        r#"entry "h" is a hard link to "later", which is not an earlier regular file"#,
    );
    check(
        &Tar::new()
            .symlink("s", "fleet.yml")
            .hard_link("h", "s")
            .end(),
        r#"entry "h" is a hard link to "s", which is not an earlier regular file"#,
    );
}

#[test]
fn duplicates_and_entries_below_non_directories_are_refused() {
    let below = r#"entry "l/f" is below "l", which is not a directory"#;
    check(&Tar::new().symlink("l", ".").file("l/f", "").end(), below);
    check(&Tar::new().file("l", "").file("l/f", "").end(), below);
    check(
        &Tar::new().symlink("l", ".").directory("l/d/e").end(),
        r#"entry "l/d/e" is below "l", which is not a directory"#,
    );
    let twice = r#"entry "x" appears twice"#;
    check(&Tar::new().file("x", "1").file("x", "2").end(), twice);
    check(&Tar::new().symlink("x", "a").directory("x").end(), twice);
    check(&Tar::new().directory("x").symlink("x", "a").end(), twice);
    check(&Tar::new().file("x/f", "").file("x", "").end(), twice);
    check(&Tar::new().file("x", "1").file("./x", "2").end(), twice);
}

#[test]
fn special_files_and_data_in_non_files_are_refused() {
    let cases = [
        (b'3', "is a character device"),
        (b'4', "is a block device"),
        (b'6', "is a named pipe"),
        (b'7', "is a contiguous file"),
        (b'S', "is a sparse file"),
        (b'V', "is a volume label"),
        (b'?', "is a file of unknown type"),
    ];
    for (kind, problem) in cases {
        let expected = format!(r#"entry "dev/x" {problem}"#);
        check(&Tar::new().entry(kind, "dev/x", "", b"").end(), &expected);
    }
    check(
        &Tar::new().entry(b'5', "d", "", b"hidden").end(),
        r#"entry "d" is a directory and carries data"#,
    );
    check(
        &Tar::new().entry(b'2', "l", "a", b"hidden").end(),
        r#"entry "l" is a symbolic link and carries data"#,
    );
    check(
        &Tar::new()
            .pax(&[("GNU.sparse.realsize", "99")])
            .file("f", "")
            .end(),
        r#"entry "f" is a sparse file"#,
    );
}

#[test]
fn ambiguous_and_malformed_archives_are_refused() {
    check(
        &Tar::new().pax(&[("size", "512")]).file("f", "x").end(),
        r#"entry "f" has two sizes, 1 and 512"#,
    );
    let at = |problem: &str| format!(r#"the archive is damaged at entry "fleet.yml": {problem}"#);
    let twice = at("an entry is extended twice in the same way");
    check(
        &Tar::new()
            .pax(&[("path", "a"), ("path", "b")])
            .file("f", "")
            .end(),
        &twice,
    );
    check(
        &Tar::new()
            .pax(&[("path", "a")])
            .entry(b'L', "", "", b"b\0")
            .file("f", "")
            .end(),
        &twice,
    );
    check(
        &Tar::new().entry(b'g', "", "", b"10 path=a\n").end(),
        &at("a global pax record sets a name or a size"),
    );
    check(
        &Tar::new()
            .entry(b'L', "", "", b"a")
            .entry(b'g', "", "", b"")
            .file("b", "")
            .end(),
        &at("a global pax record separates an entry from its extension"),
    );
    for broken in [
        "x",
        "5 a=b\n",
        "99 a=b\n",
        "6 a=b\n\n",
        "+6 a=b\n",
        "6 ab\n\n",
    ] {
        check(
            &Tar::new()
                .entry(b'x', "", "", broken.as_bytes())
                .file("f", "")
                .end(),
            &at("a pax record is malformed"),
        );
    }
    let mut second = Tar::new().end();
    second.extend(Tar::new().file("hidden", "").end());
    check(&second, &at("there is data after the end of the archive"));
    let mut negative = header(b'0', b"f", b"", 0);
    negative[124..136].fill(0xff);
    check(
        &Tar::new().raw(with_checksum(negative), b"").end(),
        &at("a size is negative"),
    );
    let mut odd = header(b'0', b"f", b"", 0);
    odd[124..136].copy_from_slice(b"00000000009\0");
    check(
        &Tar::new().raw(with_checksum(odd), b"").end(),
        &at("a number is not octal"),
    );
    let mut flipped = header(b'0', b"f", b"", 0);
    flipped[0] = b'g';
    check(
        &Tar::new().raw(flipped, b"").end(),
        &at("a header's checksum does not match"),
    );
}

#[test]
fn truncated_archives_are_refused() {
    let whole = Tar::new().file("f", &"x".repeat(700)).end();
    let cut = r#"the archive is truncated at entry "f""#;
    check(&whole[..1024 + 512 + 100], cut);
    check(&whole[..1024 + 512 + 700], cut);
    check(&Tar::new().file("f", "x").without_end(), cut);
    check(&Tar::new().file("f", "").pax(&[("path", "g")]).end(), cut);
    check(&Tar::new().file("f", "").pax(&[]).end(), cut);
    for packed in [gzip(&whole), zstd(&whole)] {
        for keep in 4..packed.len() {
            let message = validate(&packed[..keep], &Limits::default()).unwrap_err();
            let known = message.contains("truncated") || message.contains("not a tar archive");
            assert!(
                known || message.contains("decompress"),
                "{keep} bytes: {message}"
            );
        }
    }
}

#[test]
fn other_formats_and_damaged_gzip_are_refused() {
    let no_tar = "not a tar archive, nor one compressed with gzip or zstd";
    check(b"", no_tar);
    check(&[b'x'; 5000], no_tar);
    check(
        b"PK\x03\x04 and so on",
        &format!("{no_tar} (it looks like a zip archive)"),
    );
    check(&gzip(b"hello"), "the archive is truncated");
    check(
        &gzip(&[b'x'; 5000]),
        "the archive is damaged: a header's checksum does not match",
    );
    let mut flipped = gzip(&Tar::new().end());
    let end = flipped.len() - 8;
    flipped[end] ^= 1;
    let message = validate(&flipped, &Limits::default()).unwrap_err();
    assert!(
        message.starts_with("failed to decompress gzip"),
        "{message}"
    );
}

#[test]
fn missing_and_unreadable_manifests_are_refused() {
    let message = |archive: &[u8]| message(inspect(archive, &Limits::default()).unwrap_err());
    let none = "no fleet.yml or convox.yml at the root of the archive";
    assert_eq!(message(&Tar::empty().file("a", "").end()), none);
    assert_eq!(
        message(&Tar::empty().file("a/fleet.yml", "").file("b", "").end()),
        none
    );
    assert_eq!(
        message(
            &Tar::empty()
                .directory("shop-1")
                .file("shop-1/fleet.yml", "")
                .end()
        ),
        format!(
            "{none}; there is shop-1/fleet.yml: pack what is inside shop-1 instead of shop-1 itself"
        )
    );
    assert_eq!(
        message(&Tar::empty().file("a", "").symlink("fleet.yml", "a").end()),
        "fleet.yml is not a regular file"
    );
    assert_eq!(
        message(
            &Tar::empty()
                .file("a", "")
                .hard_link("convox.yml", "a")
                .end()
        ),
        "convox.yml is not a regular file"
    );
    assert_eq!(
        message(&Tar::empty().entry(b'0', "fleet.yml", "", b"\xff").end()),
        "fleet.yml is not UTF-8 text"
    );
    assert_eq!(
        message(
            &Tar::empty()
                .file("fleet.yml", &"#".repeat((1 << 20) + 1))
                .end()
        ),
        "fleet.yml is larger than 1048576 bytes"
    );
}
