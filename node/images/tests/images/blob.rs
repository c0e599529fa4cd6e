//! Tests of layer blobs.

use std::{
    fs::File,
    io::{self, Read},
};

use fleet_images::layer::{MARKER, encode};

use crate::harness::{assert_invalid, digest, file};

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut encoder = flate2::read::GzEncoder::new(bytes, flate2::Compression::fast());
    encoder.read_to_end(&mut out).unwrap();
    out
}

#[test]
fn the_blob_depends_only_on_the_tar() {
    let tar = file("a", (0..100_000).map(|n| n.to_string()).collect::<String>());
    let mut blob = Vec::new();
    let size = encode(&tar[..], &digest(&tar), &mut blob).unwrap();
    assert_eq!(size, blob.len() as u64);
    assert!(blob.starts_with(&MARKER) && blob.len() < tar.len());
    assert!(zstd::decode_all(&blob[..]).unwrap() == tar);

    let members = [gzip(&tar[..777]), gzip(&tar[777..])].concat();
    let zstd = zstd::encode_all(&tar[..], 1).unwrap();
    for input in [gzip(&tar), members, zstd, blob.clone()] {
        let mut again = Vec::new();
        encode(input[..1].chain(&input[1..]), &digest(&tar), &mut again).unwrap();
        assert!(again == blob);
    }
}

#[test]
fn an_invalid_layer_a_read_error_and_a_full_disk_are_distinguished() {
    let tar = file("a", "content");
    let id = digest(&tar);
    assert_invalid(encode(&tar[1..], &id, io::sink()), "has the digest");
    assert_invalid(
        encode(&b"\xfd7zXZ\0"[..], &id, io::sink()),
        "use gzip or zstd",
    );
    for compressed in [gzip(&tar), zstd::encode_all(&tar[..], 1).unwrap()] {
        let start = &compressed[..30];
        assert_invalid(encode(start, &id, io::sink()), "truncated");
        // Reading a directory fails, which simulates an I/O error of the source.
        let error = encode(start.chain(File::open(".").unwrap()), &id, io::sink()).unwrap_err();
        assert!(!error.is_invalid() && !error.is_disk_full(), "{error}");
    }
    let full = File::options().write(true).open("/dev/full").unwrap();
    assert!(encode(&tar[..], &id, full).unwrap_err().is_disk_full());
}
