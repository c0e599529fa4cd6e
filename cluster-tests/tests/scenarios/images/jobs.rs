//! `fleet run` for a service with a container image.

use anyhow::Result;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{Project, Registry};

use super::{BUSYBOX, isolated};

#[test]
fn a_job_has_its_own_hostname_reads_stdin_and_can_skip_the_entrypoint() -> Result<()> {
    isolated(BUSYBOX, async {
        let cluster = Cluster::start(1).await?;
        let _registry = Registry::start_mirror(&cluster, BUSYBOX).await?;
        let app = Project::create(&cluster, "tools").await?;
        app.write(
            "Dockerfile",
            "FROM busybox\nENTRYPOINT [\"env\", \"VIA=entrypoint\"]\n",
        )?;
        app.write(
            "fleet.yml",
            "services:\n  task:\n    build: .\n    scale: {count: 0}\n",
        )?;
        app.deploy().await?;
        let cli = app.cli.with_stdin(&app.dir.join("Dockerfile"));
        let script = "echo $(hostname) ${VIA} $(head -n 1); exit 7";
        let output = cli.expect_failure(7, &[], &["run", "task", script]).await?;
        assert_eq!(output.stdout, "task-1 entrypoint FROM busybox\n");
        let output = cli
            .expect_failure(7, &[], &["run", "task", "--entrypoint=false", script])
            .await?;
        assert_eq!(output.stdout, "task-2 FROM busybox\n");
        cluster.end()
    })
}
