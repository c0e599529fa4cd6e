//! Health checks, init containers, automatic rollback and draining with containers.

use anyhow::{Result, ensure};
use fleet_cluster_tests::images::DEADLINE;
use fleet_cluster_tests::wait;
use fleet_proto::v1::ProcessStatus;

use super::{BUSYBOX, expect_no_failures, isolated, start_with_hello};

/// A health check that fails when the file `/sick` exists. The server still listens then, so a TCP
/// check would pass.
const HEALTHCHECK: &str = "HEALTHCHECK --interval=1s CMD test ! -e /sick\n";

/// Commands that fail depending on the variable `FAIL`. The init container also checks that it runs
/// in its own image, which has no `/www`.
const FAULTS: &str = r#"    command: [sh, -c, 'test "$FAIL" != start && exec httpd -f -p 8080 -h /www; echo no config; exit 7']
    initContainer:
      image: busybox
      command: [sh, -c, 'test ! -e /www -a "$FAIL" != init || { echo no schema; exit 3; }']
"#;

#[test]
fn broken_releases_are_rolled_back() -> Result<()> {
    isolated(BUSYBOX, async {
        let (cluster, _registry, app) = start_with_hello(1).await?;
        app.append("fleet.yml", FAULTS)?;
        app.deploy().await?;
        let good_release = app.scale(1).await?.remove(0).release_id;
        let load = app.load(50);
        let faults = [
            ("FAIL=init", &["status 3", "no schema"]),
            ("FAIL=start", &["status 7", "no config"]),
        ];
        for (variable, reasons) in faults {
            app.cli.ok(&["env", "set", variable]).await?;
            app.cli
                .expect_failure(1, reasons, &["releases", "promote"])
                .await?;
            let frontends = app.wait_for_healthy(1).await?;
            ensure!(
                frontends[0].release_id == good_release,
                "{variable}: {frontends:?}"
            );
        }
        expect_no_failures(load).await?;
        cluster.end()
    })
}

#[test]
#[ignore = "long"]
fn the_healthcheck_of_the_image_decides_health() -> Result<()> {
    isolated(BUSYBOX, async {
        let (cluster, _registry, app) = start_with_hello(1).await?;
        app.write(
            "fail",
            "#!/bin/sh\ntouch /sick\nprintf 'Content-Type: text/plain\\n\\n'\n",
        )?;
        app.append("Dockerfile", "COPY --chmod=755 fail /www/cgi-bin/\n")?;
        app.append("Dockerfile", HEALTHCHECK)?;
        // Keep unhealthy frontends instead of replacing them, so that the test can see one.
        app.cli.ok(&["env", "recycling", "prod", "OFF"]).await?;
        app.deploy().await?;
        app.get("web", "/cgi-bin/fail").await?;
        let api = cluster.api(0)?;
        wait::until_within("an unhealthy frontend", DEADLINE, async || {
            let frontends = api.frontends("hello").await?;
            let mut statuses = frontends.iter().map(|frontend| frontend.status());
            ensure!(
                statuses.any(|status| status == ProcessStatus::Unhealthy),
                "{frontends:?}"
            );
            Ok(())
        })
        .await?;
        cluster.end()
    })
}

#[test]
#[ignore = "long"]
fn draining_a_node_moves_its_containers() -> Result<()> {
    isolated(BUSYBOX, async {
        let (cluster, _registry, app) = start_with_hello(2).await?;
        app.append("fleet.yml", "    scale: 1\n")?;
        app.deploy().await?;
        let drained_node = app.wait_for_healthy(1).await?.remove(0).node;
        let load = app.load(50);
        cluster
            .cli
            .ok(&["node", "drain", &drained_node, "--wait"])
            .await?;
        let frontends = app.wait_for_healthy(1).await?;
        ensure!(frontends[0].node != drained_node, "{frontends:?}");
        expect_no_failures(load).await?;
        cluster.end()
    })
}
