//! Checks the protobuf field numbers of the replicated data against bytes that a development build
//! of fleet 0.2.0 wrote with prost.
//!
//! The files contain generated values of every command and result, and several states. They never
//! change. If a test fails, a field was renumbered or removed, or its type was changed.

use super::*;

/// Returns the messages of a file that is compressed with zstd.
pub(super) fn messages(file: &[u8]) -> Vec<Vec<u8>> {
    let bytes = zstd::decode_all(file).unwrap();
    let mut input = bytes.as_slice();
    let messages: Vec<_> = std::iter::from_fn(|| read_delimited(&mut input).unwrap()).collect();
    assert!(!messages.is_empty());
    messages
}

#[test]
fn stored_commands_keep_their_bytes() {
    for bytes in messages(include_bytes!("fixtures/commands.zst")) {
        let (entry, fingerprint) = decode_command(&bytes, 1, 1).unwrap();
        let encoded = encode_request(
            entry.request.as_ref(),
            fingerprint,
            &entry.actor,
            &entry.command,
        );
        // The first field is the format level of the writer.
        assert_eq!(encoded[2..], bytes[2..], "{:?}", entry.command);
    }
}

#[test]
fn stored_results_keep_their_bytes() {
    for bytes in messages(include_bytes!("fixtures/results.zst")) {
        let result = decode_result(&bytes).unwrap();
        assert_eq!(encode_result(&result), bytes, "{result:?}");
    }
}

#[test]
fn stored_states_keep_their_bytes() {
    for bytes in messages(include_bytes!("fixtures/states.zst")) {
        let state = read_state(&mut bytes.as_slice()).unwrap();
        assert!(encode_state(&state) == bytes);
    }
}
