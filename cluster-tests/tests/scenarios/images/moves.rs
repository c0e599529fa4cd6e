//! All three nodes are replaced one after the other, with only `node join` and `node leave`, while
//! clients write rows to PostgreSQL and files to a volume. No acknowledged write is lost.

#![allow(clippy::print_stderr, reason = "the test prints its measurements")]

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{Framework, Project};

use super::isolated_with_databases;
use crate::moves::{LEDGER, Writer, node_of};

/// Its base image has the driver for PostgreSQL.
const BASE: Framework = Framework::DJANGO;

const DOCKERFILE: &str = r#"FROM python:3.11
COPY ledger.py /
CMD ["python3", "/ledger.py"]
"#;

const MANIFEST: &str = "\
resources:
  main: {type: postgres}
services:
  rows: {build: ., port: 8000, health: /, resources: [main], scale: 1}
  files: {build: ., port: 8000, health: /, volumes: [/data], scale: 1, singleton: true}
";

#[test]
#[ignore = "long"]
fn no_write_is_lost_while_every_node_is_replaced() -> Result<()> {
    isolated_with_databases(BASE, async {
        let mut cluster = Cluster::start(3).await?;
        let registry = BASE.start_mirror(&cluster).await?;
        let app = Project::create(&cluster, "ledger").await?;
        app.write("Dockerfile", DOCKERFILE)?;
        app.write("fleet.yml", MANIFEST)?;
        app.write("ledger.py", LEDGER)?;
        app.deploy().await?;
        drop(registry);

        let mut writers = ["rows", "files"].map(|service| Writer::new(app.host(service)));
        let mut moved = String::new();
        for _ in 0..3 {
            cluster.join_one().await?;
            cluster.wait_until_ready().await?;
            moved += &leave(&mut cluster, &mut writers).await?;
        }
        for data in ["resource main", "volume files:/data"] {
            let line = format!("ledger/prod: moving {data} from node");
            ensure!(moved.contains(&line), "{moved}");
        }
        writers
            .iter()
            .try_for_each(Writer::check_requests_were_held)?;
        let cli = cluster.cli.in_dir(&app.dir);
        for name in ["main", "files:/data"] {
            node_of(&cluster, &cli, name).await?;
        }
        cluster.wait_for_equal_states(3).await?;
        cluster.end()
    })
}

/// Lets the oldest node leave under writes, and returns the output of the command.
async fn leave(cluster: &mut Cluster, [rows, files]: &mut [Writer; 2]) -> Result<String> {
    let ingress = cluster.nodes[3].http();
    let loads = (rows.start(ingress).await?, files.start(ingress).await?);
    let cli = cluster.cli_on(&cluster.nodes[0]);
    let left = cli.ok(&["node", "leave", "--no-confirm"]).await;
    let left = left.with_context(|| cluster.logs())?.stdout;
    eprint!("{left}");
    cluster.retire(0).await?;
    cluster.wait_until_ready().await?;
    rows.check(loads.0, ingress).await?;
    files.check(loads.1, ingress).await?;
    Ok(left)
}
