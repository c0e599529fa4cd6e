//! All nodes lose power at once, and afterwards no control process can start. The frontends start
//! anyway, at the addresses in the ingresses' stored route tables. When the control processes
//! start, they leave these frontends running.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::workload::{self};
use fleet_cluster_tests::{faults, process_tracker, wait};

#[tokio::test(flavor = "multi_thread")]
async fn apps_start_without_the_control_plane() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let mut sources = Shop::deploy(&cluster, "one").await?;
    app::set_limits(&cluster.cli, 3, 10).await?;
    // Three frontends of `www` and one of `admin`.
    let expected_count = 4;
    wait::until("all frontends", async || {
        let leader = cluster.leader().await?;
        let frontends = cluster.api(leader)?.frontends(app::APP).await?;
        let healthy = frontends
            .iter()
            .filter(|frontend| frontend.status() == fleet_proto::v1::ProcessStatus::Running);
        let healthy = healthy.count();
        ensure!(
            healthy == expected_count,
            "{healthy} of {expected_count} are healthy"
        );
        Ok(())
    })
    .await?;
    let events_before = frontend_events(&cluster).await?;
    let before = cluster.frontends();

    for node in &cluster.nodes {
        faults::power_off(node).await?;
    }
    // Occupies the port of each control process, so that it cannot start. A killed process can keep
    // its port for a moment while a thread is still writing to disk, so this retries.
    let mut port_blockers = Vec::new();
    for node in &cluster.nodes {
        let port = wait::until("the port of control", async || {
            Ok(TcpListener::bind(node.api())?)
        });
        port_blockers.push(port.await?);
    }
    for index in 0..cluster.nodes.len() {
        cluster.nodes[index].start().await?;
    }
    for ingress in cluster.ingresses() {
        for service in ["www", "admin"] {
            let host = app::host(service);
            let what = format!("{host} through {ingress}");
            wait::until(&what, async || {
                let response = workload::get(ingress, &host, app::VERSION_PAGE).await;
                ensure!(response.succeeded(), "{:?}", response.failure());
                let body = response.body().unwrap_or_default();
                ensure!(app::version_in(body) == "one", "{body}");
                Ok(())
            })
            .await
            .with_context(|| cluster.logs())?;
        }
    }
    let restarted_frontends = wait::until("every frontend", async || {
        let restarted_frontends = cluster.frontends();
        ensure!(
            restarted_frontends.len() == expected_count,
            "{restarted_frontends:?}"
        );
        Ok(restarted_frontends)
    })
    .await?;
    ensure!(
        restarted_frontends.is_disjoint(&before),
        "a process survived the power loss"
    );
    let load = app::traffic(cluster.ingresses(), 100).start();
    load.wait_for_requests(300).await?;
    let api = cluster.api(0)?;
    ensure!(
        api.status().await.is_err(),
        "a control process started although its port was occupied"
    );

    drop(port_blockers);
    cluster.wait_until_ready().await?;
    cluster.wait_for_equal_states(3).await?;
    load.wait_for_requests_within(300, Duration::from_secs(60))
        .await?;
    process_tracker::ensure_unchanged(&restarted_frontends, &cluster.frontends())?;
    let now = frontend_events(&cluster).await?;
    let new_events: Vec<_> = now.difference(&events_before).collect();
    ensure!(
        new_events.is_empty(),
        "unexpected events about frontends: {new_events:?}"
    );
    load.stop_without_failures().await?;
    // The cluster controls the frontends again.
    app::go_live(&cluster.cli, &mut sources, "two").await?;
    cluster.end()
}

/// Returns the events about frontends, each as its log index, its position among the events of that
/// entry, and its text.
async fn frontend_events(cluster: &Cluster) -> Result<BTreeSet<(u64, u32, String)>> {
    let leader = cluster.leader().await?;
    let events = cluster.api(leader)?.events().await?;
    let relevant = events
        .into_iter()
        .filter(|event| event.text.starts_with("www-") || event.text.starts_with("admin-"));
    Ok(relevant
        .map(|event| (event.log_index, event.ordinal, event.text))
        .collect())
}
