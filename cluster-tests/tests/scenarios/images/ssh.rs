//! SSH into a container whose image has neither scp nor an SFTP server.

use anyhow::Result;
use fleet_cluster_tests::ssh::SshClient;

use super::{BUSYBOX, isolated, start_with_hello};

/// The SSH user name is `ENVIRONMENT.APP`. `scp -s` uses SFTP, and `scp -O` the old scp protocol.
const SCRIPT: &str = r#"
set -x
host=prod.hello@node0
for protocol in -s -O; do
    echo "copied with $protocol" > page
    scp $protocol page $host:/www/
    ssh $host cat /www/page | cmp - page
    printf 'GET /page HTTP/1.0\r\n\r\n' | ssh -W localhost:8080 $host | grep -f page
    # This file exists only outside the container.
    scp $protocol $host:$PWD/page copy 2> error && exit 1
    grep 'No such file' error
done
"#;

#[test]
#[ignore = "long"]
fn ssh_has_the_files_and_network_of_the_container() -> Result<()> {
    if !SshClient::available() {
        return Ok(());
    }
    isolated(BUSYBOX, async {
        let (cluster, _registry, app) = start_with_hello(1).await?;
        app.append("fleet.yml", "    scale: {count: 1}\n")?;
        app.deploy().await?;
        let alice = SshClient::add(&cluster, "alice", &[]).await?;
        alice.ok(SCRIPT).await?;
        cluster.end()
    })
}
