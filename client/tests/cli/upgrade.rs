//! `cluster upgrade` starts only from format level 5 and a private network.

use fleet_client::Exit;
use fleet_proto::v1::ClusterStatusResponse;

use crate::fake::Fake;
use crate::run::fleet;

/// Returns a cluster whose two nodes have a new program, and its address.
async fn cluster(format_level: u32, network: &str) -> (Fake, String) {
    let fake = Fake::default();
    fake.script.lock().unwrap().nodes_to_restart = vec![1, 2];
    fake.script.lock().unwrap().cluster_status = ClusterStatusResponse {
        format_level,
        supported_format_level: 5,
        network: network.to_owned(),
        ..ClusterStatusResponse::default()
    };
    let address = fake.serve().await;
    (fake, address)
}

#[tokio::test]
async fn an_older_cluster_is_refused_before_anything_is_installed_or_restarted() {
    let finish = "to 0.5.0 first, and run there: fleet cluster upgrade --finish";
    // An installation would begin by looking for packages here, and fail with another error.
    let empty = tempfile::tempdir().unwrap();
    for (level, network, texts) in [
        (0, "", ["format level is below 5", finish]),
        (4, "private", ["format level is below 5", finish]),
        (5, "open", ["network is still open", finish]),
        (5, "closing", ["over the open network", "restart"]),
    ] {
        let (fake, address) = cluster(level, network).await;
        for hosts in ["", "127.0.0.1 --packages ."] {
            let upgrade = fleet(&format!("cluster upgrade {hosts}"), &[&address]);
            let outcome = upgrade.directory(empty.path()).run().await;
            outcome.expect(Exit::Refused, &texts);
        }
        assert_eq!(fake.script.lock().unwrap().nodes_to_restart, [1, 2]);
    }
}

#[tokio::test]
async fn finish_works_on_any_cluster_and_allows_the_upgrade() {
    for (level, network) in [(4, "private"), (5, "open"), (5, "private")] {
        let (fake, address) = cluster(level, network).await;
        let finished = fleet("cluster upgrade --finish", &[&address]).run().await;
        finished.expect(Exit::Done, &[]);
        assert_eq!(finished.output, "The cluster is at format level 5.\n");
        assert_eq!(fake.script.lock().unwrap().nodes_to_restart, [1, 2]);

        let upgraded = fleet("cluster upgrade", &[&address]).run().await;
        upgraded.expect(Exit::Done, &[]);
        assert!(!upgraded.output.contains("--finish"), "{}", upgraded.output);
        assert!(fake.script.lock().unwrap().nodes_to_restart.is_empty());
    }
}
