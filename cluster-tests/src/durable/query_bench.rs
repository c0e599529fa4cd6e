//! `./dev bench queries`: pgbench through fleet and without it. The rows alternate.

use std::process::Command;

use anyhow::{Context as _, Result};

use super::{Database, peers::Pair, programs};
use crate::{cluster::Cluster, images::Registry, ports::PortBlock, programs::run, relays};

/// The speed of a shared machine changes within seconds, so trials are short and compared within their round.
const ROUNDS: usize = 15;

enum Client {
    /// In the network of the machine, with this URL.
    Process(String),
    /// In this frontend.
    Container(String),
}

pub async fn measure(print: impl Fn(&str)) -> Result<()> {
    if let Err(reason) = super::check_machine() {
        print(&format!("SKIPPED: {reason}"));
        return Ok(());
    }
    let (cluster, registry) = (Cluster::start(3).await?, Registry::start().await?);
    let image = format!("image: '{}'", registry.add_base("postgres:15")?);
    let database =
        Database::deploy(&cluster, &format!("{image}, options: {{durable: true}}")).await?;
    let service =
        format!("client: {{{image}, command: sleep infinity, scale: 3, resources: [main]}}");
    database
        .app
        .replace("fleet.yml", "services:", &format!("services:\n  {service}"))?;
    database.app.deploy().await?;
    let (plain, roles) = (
        Pair::plain().await?,
        database.until_protected(&cluster).await?,
    );
    let frontends = cluster.api(0)?.frontends("ledger").await?;

    let mut rows = vec![("without fleet".to_owned(), Client::Process(plain.url(0)))];
    let ports = PortBlock::reserve()?;
    let _relays = relays::start(cluster.path(), &ports, plain.port(0))?;
    let (single, server) = (ports.spare(), format!("127.0.0.1:{}", plain.port(0)));
    let _relay = relays::relay(cluster.path(), "single.cfg", &single.to_string(), &server)?;
    for (title, index) in [
        ("the primary's", roles.primary),
        ("a third", 3 - roles.primary - roles.standby),
    ] {
        let node = &cluster.nodes[index];
        let container = frontends
            .iter()
            .find(|it| it.service == "client" && it.node == node.name);
        let (id, url) = container
            .map(|it| it.id.clone())
            .zip(super::url(&node.dir))
            .context("no client")?;
        rows.push((format!("container on {title} node"), Client::Container(id)));
        rows.push((
            format!("plain process on {title} node"),
            Client::Process(url),
        ));
    }
    // With one relay, the server does the work of the second one: a design with one gateway could not be faster.
    for (title, address, tls) in [
        ("two haproxy relays", ports.http(), "disable"),
        ("one haproxy relay", single, "require"),
    ] {
        let url = format!("postgres://postgres@{address}/postgres?sslmode={tls}");
        rows.push((format!("without fleet, {title}"), Client::Process(url)));
    }
    for (_, client) in &rows[..2] {
        client.pgbench(&database, "--initialize --scale=10").await?;
    }
    let mut rates = vec![Vec::new(); rows.len()];
    for _ in 0..ROUNDS {
        for ((_, client), rates) in rows.iter().zip(&mut rates) {
            let output = client
                .pgbench(&database, "--client=8 --transactions=150")
                .await?;
            let rate = output
                .lines()
                .find_map(|line| line.strip_prefix("tps = ")?.split(' ').next());
            rates.push(rate.context("pgbench printed no rate")?.parse::<f64>()?);
        }
    }
    print("pgbench with a synchronous standby, scale 10, 8 clients: minimum, median and maximum");
    for ((title, _), own) in rows.iter().zip(&rates) {
        let ratios = own.iter().zip(&rates[0]).map(|(own, plain)| own / plain);
        let [own, ratios] = [own.clone(), ratios.collect()].map(|mut all: Vec<f64>| {
            all.sort_by(f64::total_cmp);
            [all[0], all[ROUNDS / 2], all[ROUNDS - 1]]
        });
        print(&format!(
            "  {title:<36} {own:.0?} transactions/s, ratio {ratios:.2?}"
        ));
    }
    cluster.end()
}

impl Client {
    async fn pgbench(&self, database: &Database, options: &str) -> Result<String> {
        match self {
            Self::Process(url) => run(Command::new(programs().join("pgbench"))
                .args(options.split(' '))
                .arg(url)),
            Self::Container(id) => {
                let script = format!("pgbench {options} $MAIN_URL");
                Ok(database
                    .app
                    .cli
                    .ok(&["exec", id, "--", "sh", "-c", &script])
                    .await?
                    .stdout)
            }
        }
    }
}
