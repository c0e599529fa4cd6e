//! The public TCP and UDP ports that a manifest declares under `balancers`: large transfers, many
//! connections, a deploy, a replaced ingress, a second environment, and a port that is in use.

#![allow(clippy::print_stderr, reason = "the test prints its measurements")]

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::binaries::source_root;
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::{Cluster, DOMAIN};
use fleet_cluster_tests::ports::PortBlock;
use fleet_cluster_tests::repository::Repository;
use fleet_cluster_tests::wait;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

const APP: &str = "echo";

/// The manifest asks for the public ports 443 and 20000. By default fleet itself uses them, so the
/// cluster assigns other ports.
const MANIFEST: &str = "\
balancers:
  stream:
    service: echo
    ports:
      443: 4000
  datagrams:
    service: echo
    whitelist: 127.0.0.1
    ports:
      20000:
        protocol: UDP
        port: 4001
services:
  echo:
    command: [/usr/bin/python3, -I, echo.py]
    ports: [4000, 4001/udp]
    drain: 600
    scale: 2
";

const TRANSFER_MB: usize = 1_000;
const CONNECTIONS: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Endpoints {
    tcp: SocketAddr,
    udp: SocketAddr,
}

#[tokio::test(flavor = "multi_thread")]
async fn tcp_and_udp_are_forwarded_across_deploys() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut sources = Repository::create(&cluster.path().join(APP))?;
    sources.copy_from(&source_root().join("cluster-tests/fixtures/echo"))?;
    sources.write("fleet.yml", MANIFEST)?;
    sources.write("VERSION", "one")?;
    sources.commit("one")?;
    let cli = cluster.cli.in_dir(&sources.dir);
    cli.ok(&["apps", "create", APP]).await?;
    // Turns off the guard period, in which a deploy waits to see whether the new release fails.
    cli.ok(&["env", "guard", "prod", "0"]).await?;
    let deployed = cli.ok(&["deploy"]).await?;
    ensure!(deployed.stderr.contains("instead of 443"), "{deployed}");
    let prod = endpoints(&cli, "prod").await?;

    transfer(prod.tcp).await?;
    short_connections(prod.tcp).await?;

    sources.write("VERSION", "two")?;
    sources.commit("two")?;
    let stop_traffic = tokio::sync::Notify::new();
    let changes = async {
        let result = replace_and_deploy(&cli, &cluster, prod).await;
        stop_traffic.notify_one();
        result
    };
    tokio::try_join!(changes, steady_traffic(prod, stop_traffic.notified()))?;
    ensure!(
        endpoints(&cli, "prod").await? == prod,
        "the deploy changed the ports"
    );

    second_environment(&cli, prod).await?;
    cluster.end()
}

async fn endpoints(cli: &Cli, environment: &str) -> Result<Endpoints> {
    let ports = cli.json(&["balancers", "-e", environment]).await?;
    let address = |index: usize| {
        let port = ports[index]["port"]
            .as_u64()
            .with_context(|| ports.to_string())?;
        anyhow::Ok(SocketAddr::from((
            Ipv4Addr::LOCALHOST,
            u16::try_from(port)?,
        )))
    };
    Ok(Endpoints {
        udp: address(0)?,
        tcp: address(1)?,
    })
}

/// Sends 1 GB, and compares the checksum of its echo.
async fn transfer(address: SocketAddr) -> Result<()> {
    let began = Instant::now();
    let (mut read, mut write) = TcpStream::connect(address).await?.into_split();
    let send = async {
        let (mut block, mut checksum) = (vec![0_u8; 1_000_000], 0);
        rand::fill(&mut block[..]);
        for number in 0..TRANSFER_MB {
            // Each block is different, so that a repeated or swapped one changes the checksum.
            block[..8].copy_from_slice(&(number as u64).to_be_bytes());
            checksum = crc32c::crc32c_append(checksum, &block);
            write.write_all(&block).await?;
        }
        write.shutdown().await?;
        // The frontend appends its version, `one`, to the echo.
        anyhow::Ok(crc32c::crc32c_append(checksum, b"one"))
    };
    let receive = async {
        let (mut buffer, mut checksum, mut total) = (vec![0; 1 << 18], 0, 0);
        while let length @ 1.. = with_timeout(read.read(&mut buffer)).await? {
            checksum = crc32c::crc32c_append(checksum, &buffer[..length]);
            total += length;
        }
        Ok((checksum, total))
    };
    let (sent, (received, total)) = tokio::try_join!(send, receive)?;
    ensure!(
        total == TRANSFER_MB * 1_000_000 + 3,
        "received {total} bytes"
    );
    ensure!(
        sent == received,
        "checksum {received:x} instead of {sent:x}"
    );
    let seconds = began.elapsed().as_secs_f64();
    let rate = TRANSFER_MB as f64 / seconds;
    eprintln!(
        "{TRANSFER_MB} MB in each direction in {seconds:.1} s ({rate:.0} MB/s), same checksum"
    );
    Ok(())
}

async fn short_connections(address: SocketAddr) -> Result<()> {
    let began = Instant::now();
    let connections = futures::stream::iter(0..CONNECTIONS).map(|number| over_tcp(address, number));
    let versions: Vec<_> = connections.buffer_unordered(32).try_collect().await?;
    ensure!(versions.iter().all(|version| version == "one"));
    let seconds = began.elapsed().as_secs_f64();
    let rate = CONNECTIONS as f64 / seconds;
    eprintln!(
        "{CONNECTIONS} short connections in {seconds:.1} s ({rate:.0} per second), none failed"
    );
    Ok(())
}

/// Returns the version of the frontend that echoed `number` on a new connection.
async fn over_tcp(address: SocketAddr, number: usize) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(number.to_string().as_bytes()).await?;
    version_in_reply(number, &finish(stream).await?)
}

/// Closes the client's side, and returns the rest of the reply.
async fn finish(mut stream: TcpStream) -> Result<Vec<u8>> {
    stream.shutdown().await?;
    let mut reply = Vec::new();
    with_timeout(stream.read_to_end(&mut reply)).await?;
    Ok(reply)
}

async fn over_udp(socket: &UdpSocket, number: usize) -> Result<String> {
    socket.send(number.to_string().as_bytes()).await?;
    let mut reply = Vec::with_capacity(64);
    with_timeout(socket.recv_buf(&mut reply))
        .await
        .with_context(|| format!("datagram {number}"))?;
    version_in_reply(number, &reply)
}

/// A frontend replies with the `number` that it received, followed by its version.
fn version_in_reply(number: usize, reply: &[u8]) -> Result<String> {
    let reply = String::from_utf8_lossy(reply);
    let version = reply.strip_prefix(&number.to_string());
    Ok(version
        .with_context(|| format!("{reply:?} in reply to {number}"))?
        .to_owned())
}

async fn with_timeout<T>(io: impl Future<Output = std::io::Result<T>>) -> Result<T> {
    Ok(tokio::time::timeout(wait::DEFAULT_DEADLINE, io).await??)
}

async fn udp_client(address: SocketAddr) -> Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    socket.connect(address).await?;
    Ok(socket)
}

/// Every 10 ms until `stop`, opens a new connection and sends a datagram. Both must get a reply.
async fn steady_traffic(endpoints: Endpoints, stop: impl Future<Output = ()>) -> Result<()> {
    let socket = udp_client(endpoints.udp).await?;
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    let mut stop = std::pin::pin!(stop);
    let mut versions = Vec::new();
    loop {
        let stopped = tokio::select! {
            () = &mut stop => true,
            _ = ticks.tick() => false,
        };
        let number = versions.len();
        versions.push([
            over_tcp(endpoints.tcp, number).await?,
            over_udp(&socket, number).await?,
        ]);
        if stopped {
            break;
        }
    }
    let (first, last) = (versions.first(), versions.last());
    ensure!(
        first.is_some_and(|both| both == &["one", "one"]),
        "first {first:?}"
    );
    ensure!(
        last.is_some_and(|both| both == &["two", "two"]),
        "last {last:?}"
    );
    let count = versions.len();
    eprintln!(
        "{count} connections and {count} datagrams across a replaced ingress and a deploy, all with replies"
    );
    Ok(())
}

/// Replaces the ingress and deploys a new release. A connection that was opened earlier keeps
/// working, and its old frontend stops when the connection ends.
async fn replace_and_deploy(cli: &Cli, cluster: &Cluster, prod: Endpoints) -> Result<()> {
    let mut connection = TcpStream::connect(prod.tcp).await?;
    connection.write_u8(1).await?;
    with_timeout(connection.read_u8()).await?;
    let node = cluster.cli_on(&cluster.nodes[0]);
    node.ok(&["node", "replace-ingress"]).await?;
    let old = cluster.frontends();
    let wait_for_old_frontends = async |count| {
        let has_count = async || old.iter().filter(|process| process.is_alive()).count() == count;
        wait::until_true(&format!("{count} old frontends to be left"), has_count).await
    };
    let use_connection = async {
        wait_for_old_frontends(1).await?;
        connection.write_u8(2).await?;
        ensure!(
            finish(connection).await? == b"\x02one",
            "the open connection broke"
        );
        wait_for_old_frontends(0).await
    };
    tokio::try_join!(cli.ok(&["deploy"]), use_connection).map(drop)
}

/// The same manifest gets other ports in `qa`. A port that cannot be bound is reported.
async fn second_environment(cli: &Cli, prod: Endpoints) -> Result<()> {
    cli.ok(&["env", "create", "qa"]).await?;
    cli.ok(&["deploy", "-e", "qa"]).await?;
    let qa = endpoints(cli, "qa").await?;
    ensure!(qa.tcp != prod.tcp && qa.udp != prod.udp, "{qa:?}");
    over_udp(&udp_client(qa.udp).await?, 1).await?;
    let table = cli.ok(&["balancers", "-e", "qa"]).await?;
    let row = format!("stream echo echo.qa.{APP}.{DOMAIN}:{}", qa.tcp.port());
    let words: Vec<_> = table.stdout.split_whitespace().collect();
    let words = words.join(" ");
    ensure!(
        words.starts_with("BALANCER SERVICE ENDPOINT") && words.ends_with(&row),
        "{table}"
    );

    let block = PortBlock::reserve()?;
    let other_program = TcpListener::bind(block.spare()).await?;
    let (from, to) = (qa.tcp.port().to_string(), block.spare().port().to_string());
    cli.ok(&["balancers", "move", &from, &to, "-e", "qa", "--wait"])
        .await?;
    let problem = format!("cannot listen on port {to}/tcp: another program uses it");
    wait::until("the port to be reported", async || {
        let list = cli.ok(&["balancers", "-e", "qa"]).await?;
        let status = cli.run(&["cluster", "status"]).await?;
        ensure!(list.stderr.contains(&problem), "{list}");
        ensure!(status.to_string().contains(&problem), "{status}");
        Ok(())
    })
    .await?;
    drop(other_program);
    wait::until("the port to open", async || {
        over_tcp(block.spare(), 1).await
    })
    .await?;
    over_tcp(prod.tcp, 1).await.map(drop)
}
