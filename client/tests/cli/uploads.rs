//! Resuming interrupted uploads.

use fleet_client::Exit;

use crate::fake::Fake;
use crate::run::fleet;

/// Returns a source directory that is larger than three upload chunks of 256 KiB.
fn source() -> tempfile::TempDir {
    let work_dir = tempfile::tempdir().unwrap();
    let content: Vec<u8> = (0..900_001_u32).map(|i| (i % 251) as u8).collect();
    std::fs::write(work_dir.path().join("data"), content).unwrap();
    std::fs::write(work_dir.path().join("fleet.yml"), "services: {}").unwrap();
    work_dir
}

const CREATE: &str = "release create ./ --no-wait -a shop";

#[tokio::test]
async fn an_upload_resumes_after_a_broken_connection() {
    let work_dir = source();
    let fake = Fake::default();
    fake.script.lock().unwrap().upload_failures_after_bytes = [300_000, 600_000].into();
    let (address, other) = (fake.serve().await, Fake::default());
    let second = other.serve().await;
    let outcome = fleet(CREATE, &[&address, &second])
        .directory(work_dir.path())
        .run()
        .await;
    assert_eq!(outcome.exit, Exit::Done, "{}", outcome.errors);
    let script = fake.script.lock().unwrap();
    let chunk = 256 * 1024;
    // Each attempt resumed on the same node, at the offset that it had reached.
    assert_eq!(script.upload_offsets, [0, 2 * chunk, 3 * chunk]);
    assert!(other.script.lock().unwrap().upload_offsets.is_empty());
}

#[tokio::test]
async fn an_upload_resumes_in_a_new_command() {
    let work_dir = source();
    let first_node = Fake::default();
    let address = first_node.serve().await;
    fleet(CREATE, &[&address])
        .directory(work_dir.path())
        .run()
        .await;
    let (sha256, bytes) = first_node.script.lock().unwrap().blobs[0].clone();

    let fake = Fake::default();
    let beginning = bytes[..500_000].to_vec();
    fake.script.lock().unwrap().partial_blobs = vec![(sha256, beginning)];
    let address = fake.serve().await;
    let outcome = fleet(CREATE, &[&address])
        .directory(work_dir.path())
        .run()
        .await;
    assert_eq!(outcome.exit, Exit::Done, "{}", outcome.errors);
    let script = fake.script.lock().unwrap();
    assert_eq!(script.upload_offsets, [500_000]);
    assert_eq!(script.blobs[0].1, bytes);
}

#[tokio::test]
async fn an_upload_without_progress_fails_over() {
    let work_dir = source();
    let fake = Fake::default();
    // No attempt gets further than the previous one.
    fake.script.lock().unwrap().upload_failures_after_bytes = vec![1; 50].into();
    let address = fake.serve().await;
    let other = Fake::default();
    let second = other.serve().await;
    let create = fleet(CREATE, &[&address, &second]);
    let outcome = create.directory(work_dir.path()).run().await;
    assert_eq!(outcome.exit, Exit::Done, "{}", outcome.errors);
}
