//! The Raft log is damaged or altered on disk while its node is off.

use std::fs;
use std::time::Instant;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::faults::print_recovery;
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::{faults, wait};
use fleet_trust::ClusterKey;

/// Sizes in RocksDB's write-ahead log. A header is a checksum (4 bytes), a length (2) and a type
/// (1).
const BLOCK_BYTES: usize = 32 * 1024;
const HEADER_BYTES: usize = 7;

/// How an encrypted entry begins. Its length follows.
const SEALED_ENTRY: &[u8] = &[0x08, 3, 0x2a];

/// The variable that the test alters on disk.
const VICTIM: &str = "VICTIM=original";

#[derive(Clone, Copy, PartialEq)]
enum Checksum {
    Broken,
    Valid,
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_and_diverged_replicas_are_repaired_by_the_others() -> Result<()> {
    for (fault, checksum, expected_log_line) in [
        (
            "damaged log on one node",
            Checksum::Broken,
            "the raft log was damaged",
        ),
        (
            "diverged state",
            Checksum::Valid,
            "restarting with a snapshot",
        ),
    ] {
        let mut cluster = start_with_variables().await?;
        let index = cluster.leader().await?;
        faults::power_off(&cluster.nodes[index]).await?;
        alter(&cluster.nodes[index], checksum)?;
        let began = Instant::now();
        cluster.nodes[index].start().await?;
        let log = cluster.nodes[index].dir.join("logs/control/current");
        wait::until_true(expected_log_line, async || {
            fs::read_to_string(&log).is_ok_and(|text| text.contains(expected_log_line))
        })
        .await?;
        cluster.wait_for_equal_states(3).await?;
        let variables = variables(&cluster.cli_to(&[index])).await?;
        print_recovery(fault, began);
        ensure!(variables.contains(VICTIM), "{variables}");
        cluster.end()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn cluster_recover_reports_entries_that_every_node_lost() -> Result<()> {
    let mut cluster = start_with_variables().await?;
    let applied = cluster.api(0)?.status().await?.applied_index;
    wait::until_true("every node to record that its log is synced", async || {
        cluster
            .nodes
            .iter()
            .all(|node| durable_index(node) >= Some(applied))
    })
    .await?;
    for node in &cluster.nodes {
        faults::power_off(node).await?;
    }
    let began = Instant::now();
    for node in &mut cluster.nodes {
        alter(node, Checksum::Broken)?;
        node.start().await?;
    }
    for index in 0..3 {
        wait::until("the damage to be reported", async || {
            let status = cluster.api(index)?.status().await?;
            let reported = status.problems.concat().contains("log was damaged");
            ensure!(reported && status.leader_id == 0, "{status:?}");
            Ok(())
        })
        .await?;
    }
    let cli = cluster.cli_on(&cluster.nodes[0]);
    let recover = ["cluster", "recover", "--from", "this-node", "--no-confirm"];
    let report = cli.json(&recover).await?;
    ensure!(
        report["damage"]["lost_entries"].as_u64() >= Some(1),
        "{report}"
    );
    let variables = variables(&cluster.cli_to(&[0])).await?;
    print_recovery("damaged log on all nodes, with cluster recover", began);
    ensure!(
        variables.contains("KEPT=1") && !variables.contains("VICTIM"),
        "{variables}"
    );
    cluster.end()
}

async fn start_with_variables() -> Result<Cluster> {
    let cluster = Cluster::start(3).await?;
    cluster.cli.ok(&["apps", "create", "shop"]).await?;
    for pair in ["KEPT=1", VICTIM] {
        cluster.cli.ok(&["env", "set", pair, "-a", "shop"]).await?;
    }
    cluster.wait_for_equal_states(3).await?;
    Ok(cluster)
}

async fn variables(cli: &Cli) -> Result<String> {
    Ok(cli.retry(&["env", "-a", "shop"]).await?.stdout)
}

/// Returns the log index up to which the node knows that its log was synced. The file
/// `durable-mark` stores it in two records of 64 bytes, and the higher value counts.
fn durable_index(node: &Node) -> Option<u64> {
    let bytes = fs::read(node.dir.join("raft/durable-mark")).ok()?;
    let indexes = bytes
        .chunks_exact(64)
        .filter_map(|record| record[8..16].try_into().ok());
    indexes.map(u64::from_le_bytes).max()
}

/// Changes the value of [`VICTIM`] in the node's write-ahead log.
fn alter(node: &Node, checksum: Checksum) -> Result<()> {
    let key = ClusterKey::parse(&fs::read_to_string(node.dir.join("trust/cluster-key"))?)?;
    let mut altered = false;
    for entry in fs::read_dir(node.dir.join("raft"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            let mut bytes = fs::read(&path)?;
            altered |= alter_file(&mut bytes, &key, checksum);
            fs::write(path, bytes)?;
        }
    }
    ensure!(altered, "{VICTIM} is not in the log of {}", node.name);
    Ok(())
}

fn alter_file(file: &mut [u8], key: &ClusterKey, checksum: Checksum) -> bool {
    let mut records = Vec::new();
    for mut block in file.chunks_mut(BLOCK_BYTES) {
        while let Some(&[low, high, 1..=u8::MAX]) = block.get(4..HEADER_BYTES) {
            let length = HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]));
            records.extend(block.split_off_mut(..length.min(block.len())));
        }
    }
    // The end of a block may split an entry.
    let mut joined = Vec::from_iter(records.iter().flat_map(|it| &it[HEADER_BYTES..]).copied());
    let altered = (0..joined.len()).any(|at| alter_entry(&mut joined[at..], key).is_some());
    let mut joined = joined.into_iter();
    for record in records {
        record[HEADER_BYTES..].fill_with(|| joined.next().unwrap_or_default());
        if checksum == Checksum::Valid {
            let sum = crc32c::crc32c(&record[HEADER_BYTES - 1..]);
            // RocksDB stores the CRC of the type and the payload in this masked form.
            let masked = sum.rotate_right(15).wrapping_add(0xa282_ead8);
            record[..4].copy_from_slice(&masked.to_le_bytes());
        }
    }
    altered
}

/// Returns `None` unless `bytes` begin with the sealed entry that has [`VICTIM`].
fn alter_entry(bytes: &mut [u8], key: &ClusterKey) -> Option<()> {
    let mut rest = bytes.strip_prefix(SEALED_ENTRY)?;
    let length = prost::decode_length_delimiter(&mut rest).ok()?;
    let start = bytes.len() - rest.len();
    let sealed = bytes[start..].get_mut(..length)?;
    let mut plain = key.open_record("log entry", sealed).ok()?;
    let at = plain.windows(8).position(|text| text == b"original")?;
    plain[at] = b'X';
    sealed.copy_from_slice(&key.seal_record("log entry", &plain));
    Some(())
}
