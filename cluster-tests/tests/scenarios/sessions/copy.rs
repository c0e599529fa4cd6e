//! `fleet cp`.

use std::fs;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cli::USAGE;
use fleet_cluster_tests::cluster::Cluster;
use serde_json::{Value, json};

use super::events_with;

/// Copies files to and from frontends. `admin_frontend` names a frontend of the service `admin`.
pub(super) async fn both_directions(cluster: &Cluster, admin_frontend: &str) -> Result<()> {
    let local = cluster.path().join("copies");
    fs::create_dir_all(local.join("tree/a b"))?;
    // The file is larger than the flow-control window of the transfer.
    let data = b"0123456\xff\r\n".repeat(300_000);
    fs::write(local.join("tree/a b/x"), &data)?;
    let cli = cluster.cli.in_dir(&local);
    let remote_home = cli
        .ok(&["exec", admin_frontend, "printf %s ~"])
        .await?
        .stdout;
    let (home, remote_file) = (
        format!("{admin_frontend}:~"),
        format!("{admin_frontend}:{remote_home}/tree/a b/x"),
    );

    let upload = cli.ok(&["cp", "tree", &home, "-o", "json"]).await?;
    let totals: Value = serde_json::from_str(&upload.stdout)?;
    ensure!(
        totals == json!({ "files": 1, "bytes": 3_000_000 }),
        "{upload}"
    );
    for (source, destination, created, expected) in [
        (&remote_file[..], ".", "x", &data[..]),
        (&format!("{home}/tree"), "new", "new/a b/x", &data),
        (&format!("{home}/tree/."), ".", "a b/x", &data),
        ("www:VERSION", "./a:b", "a:b", b"one\n"),
    ] {
        let output = cli.ok(&["cp", source, destination]).await?;
        ensure!(
            output.stdout.is_empty() && output.stderr.is_empty(),
            "{output}"
        );
        ensure!(fs::read(local.join(created))? == expected, "{output}");
    }
    // Each of the five copies is recorded as a cluster event.
    ensure!(events_with(cluster, ": cp ").await?.len() == 5);

    for (code, message, source, destination) in [
        (1, "www: cannot read missing: No such", "www:missing", "."),
        (
            1,
            "www: cannot write to missing/: No such",
            "x",
            "www:missing/",
        ),
        (1, "cannot read missing: No such", "missing", "www:"),
        (1, "copies/missing/: No such", &remote_file, "missing/"),
        (USAGE, "one local path", "x", "y"),
        (USAGE, "one local path", "www:x", "admin:y"),
    ] {
        cli.expect_failure(
            code,
            &[message],
            &["--timeout=170s", "cp", source, destination],
        )
        .await?;
    }
    Ok(())
}
