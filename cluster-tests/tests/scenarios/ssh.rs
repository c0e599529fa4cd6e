//! OpenSSH's ssh, scp and sftp against two control nodes, and against an ingress node that relays
//! SSH connections to them. The SSH user name is `[SERVICE.]ENV.APP`. SERVICE defaults to the
//! service named `admin`, if there is one.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::USAGE;
use fleet_cluster_tests::{
    cluster::Cluster, images::Project, ssh::SshClient, terminal::Terminal, wait,
};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const MANIFEST: &str = "
services:
  aaa:
    command: sleep 3600
    environment: [WHO=aaa]
    scale: {count: 1}
  admin:
    command: sleep 3600
    environment: [WHO=admin]
    scale: {count: 1}
";

/// Copies files with scp and sftp. `scp -s` uses the SFTP protocol, and `scp -O` the older SCP.
const TRANSFERS: &str = r#"
set -x
host=prod.shop@node0
home=$(ssh $host 'echo $HOME')
mkdir -p 'tree/a b/empty'
head -c 300000 /dev/urandom > 'tree/a b/größe'
touch -d @1000000000 tree/old.sh
chmod 750 tree/old.sh
for protocol in -s -O; do
    scp $protocol -rp tree $host:$home/up$protocol
    scp $protocol -rp $host:$home/up$protocol down$protocol
    diff -r tree down$protocol
    test "$(stat -c '%a %Y' down$protocol/old.sh)" = '750 1000000000'
    scp $protocol "$host:$home/up$protocol/*.sh" .
    rm old.sh
    scp $protocol $host:missing . 2> error && exit 1
    grep 'No such file' error
done
sftp -b - $host > listing <<END
cd $home
mkdir dir
put -f "tree/a b/größe" dir/one
rename dir/one dir/two
chmod 600 dir/two
ln -s two dir/link
get dir/link copy
ls -l dir
rm dir/*
rmdir dir
END
cmp copy 'tree/a b/größe'
grep -- '-rw------- .* 300000 .*two' listing
"#;

#[tokio::test(flavor = "multi_thread")]
async fn openssh_works_through_every_node() -> Result<()> {
    if !SshClient::available() {
        return Ok(());
    }
    let mut cluster = Cluster::start(2).await?;
    join_ingress(&mut cluster).await?;
    let app = Project::create(&cluster, "shop").await?;
    app.write("fleet.yml", MANIFEST)?;
    app.deploy().await?;

    // `adminssh` is the environment's SSH host name. It is shown once a key exists.
    let describe = ["env", "describe", "prod"];
    let before = app.cli.ok(&describe).await?;
    ensure!(!before.stdout.contains("adminssh"), "{before}");
    let alice = SshClient::add(&cluster, "alice", &[]).await?;
    let after = app.cli.ok(&describe).await?;
    ensure!(
        after
            .stdout
            .contains("adminssh  adminssh.prod.shop.localhost (port "),
        "{after}"
    );

    commands(&alice).await?;
    terminal(&alice).await?;
    alice.ok(TRANSFERS).await?;
    port_forwarding(&cluster, &alice).await?;
    keys(&cluster).await?;
    revocation(&alice).await?;
    cluster.end()
}

/// Adds an ingress node whose SSH port is initially occupied.
async fn join_ingress(cluster: &mut Cluster) -> Result<()> {
    let node = cluster.start_unjoined_named("edge").await?;
    let _port_blocker = TcpListener::bind(node.ssh()).await?;
    cluster.join_with_role(node, "ingress", &[]).await
}

async fn commands(alice: &SshClient) -> Result<()> {
    for node in 0..3 {
        let script = format!("ssh prod.shop@node{node} 'echo $WHO'");
        let service = wait::until("SSH", async || alice.ok(&script).await).await?;
        assert_eq!(service, "admin\n");
    }
    let shell = "echo 'echo $WHO $LANG $A' | ssh -o 'SetEnv LANG=POSIX A=1' aaa.prod.shop@node1";
    assert_eq!(alice.ok(shell).await?, "aaa POSIX\n");
    for (script, code, error) in [
        ("ssh prod.shop@node0 'echo oops >&2; exit 42'", 42, "oops"),
        ("ssh root@node0 true", 255, "must be ENV.APP"),
        ("ssh test.shop@node0 true", 255, "no environment shop/test"),
        ("ssh nope.prod.shop@node0 true", 255, "nope"),
    ] {
        alice.fails(script, code, error).await?;
    }
    // More data than all buffers hold, in both directions at once.
    alice
        .ok("head -c 32M /dev/urandom > big; ssh prod.shop@node2 cat < big | cmp - big")
        .await?;
    let events = alice.cli.ok(&["events", "-o", "json"]).await?;
    ensure!(events.stdout.contains("alice@127.0.0.1"), "{events}");
    Ok(())
}

async fn terminal(alice: &SshClient) -> Result<()> {
    let ssh = alice.script("exec ssh -F config prod.shop@node1");
    let mut terminal = Terminal::spawn(ssh, 31, 91)?;
    terminal
        .press("while stty size | grep 31.91; do sleep 0.1; done; echo $TERM $(stty size)\r")
        .await?;
    terminal.expect("31 91").await?;
    terminal.resize(42, 102)?;
    terminal.expect("xterm 42 102").await?;
    terminal.press("exit 7\r").await?;
    assert_eq!(terminal.exit_code().await?, Some(7));
    Ok(())
}

/// Each side can stop sending and still receive.
async fn port_forwarding(cluster: &Cluster, alice: &SshClient) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (local, remote) = (cluster.nodes[0].ports.spare(), listener.local_addr()?);
    let _ssh = alice
        .script(&format!(
            "exec ssh -F config -NL {local}:{remote} prod.shop@node1"
        ))
        .spawn()?;
    for server_first in [false, true] {
        let connect = async || Ok(TcpStream::connect(local).await?);
        let mut sender = wait::until("the local port", connect).await?;
        let (mut receiver, _) = timeout(wait::DEFAULT_DEADLINE, listener.accept()).await??;
        if server_first {
            std::mem::swap(&mut sender, &mut receiver);
        }
        for message in ["request", "response"] {
            sender.write_all(message.as_bytes()).await?;
            sender.shutdown().await?;
            let mut received = String::new();
            timeout(
                wait::DEFAULT_DEADLINE,
                receiver.read_to_string(&mut received),
            )
            .await??;
            assert_eq!(received, message);
            std::mem::swap(&mut sender, &mut receiver);
        }
    }
    Ok(())
}

async fn keys(cluster: &Cluster) -> Result<()> {
    let login = "ssh prod.shop@node1 true";
    for (name, options) in [("rsa", "-t rsa -b 2048"), ("ecdsa", "-t ecdsa")] {
        let user = SshClient::generate(cluster, name, options).await?;
        user.fails(login, 255, "Permission denied (publickey)")
            .await?;
        user.cli.ok(&["key", "add", name, "-e", "prod"]).await?;
        user.ok(login).await?;
        let fingerprint = user.ok("ssh-keygen -lf key.pub | cut -d' ' -f2").await?;
        for command in [&["key", "list"][..], &["key", "show", name]] {
            let output = user.cli.ok(command).await?.stdout;
            ensure!(
                output.contains(&fingerprint) && output.contains("shop/prod"),
                "{output}"
            );
        }
    }
    let weak = SshClient::generate(cluster, "weak", "-t rsa -b 1024").await?;
    let add = ["key", "add", "weak"];
    weak.cli.expect_failure(USAGE, &["2048 bits"], &add).await?;
    let private = weak.cli.with_stdin(&weak.dir.join("key"));
    private
        .expect_failure(USAGE, &["private key"], &add)
        .await?;

    cluster.cli.ok(&["env", "create", "staging"]).await?;
    let options = ["--environments", "staging"];
    let bob = SshClient::add(cluster, "bob", &options).await?;
    let forward = format!("ssh -W {} prod.shop@node1", cluster.nodes[0].http());
    for script in [login, &forward] {
        bob.fails(script, 255, "key bob has no shell access to shop/prod")
            .await?;
    }
    Ok(())
}

/// Revoking access ends an open session and hangs up its command.
async fn revocation(alice: &SshClient) -> Result<()> {
    alice.cli.ok(&["whitelist", "create", "empty"]).await?;
    for (change, error) in [
        (
            &["env", "whitelist", "prod", "empty"][..],
            "does not allow 127.0.0.1",
        ),
        (&["key", "remove", "alice"], "Permission denied"),
    ] {
        alice
            .cli
            .ok(&["env", "whitelist", "prod", "allow-all"])
            .await?;
        let script = "exec ssh -F config prod.shop@node2 'echo $$; exec sleep 3600'";
        let mut ssh = alice.script(script).stderr(Stdio::inherit()).spawn()?;
        let mut lines = BufReader::new(ssh.stdout.take().context("no pipe")?).lines();
        let pid = timeout(wait::DEFAULT_DEADLINE, lines.next_line())
            .await??
            .context("no pid")?;
        let running = || std::fs::read_link(format!("/proc/{pid}/exe")).is_ok();
        ensure!(running());
        alice.cli.ok(change).await?;
        assert_eq!(
            timeout(wait::DEFAULT_DEADLINE, ssh.wait()).await??.code(),
            Some(255)
        );
        wait::until_true("the command to end", async || !running()).await?;
        alice.fails("ssh prod.shop@node2 true", 255, error).await?;
    }
    Ok(())
}
