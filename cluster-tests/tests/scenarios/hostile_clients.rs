//! Hostile clients: slow heads, slow bodies, slow readers, closed HTTP/2 windows, 10,000 idle
//! connections, endless heads and HTTP/2 floods. From the start of an attack, the latency of normal
//! clients barely changes, and the memory of the ingress stays bounded.
//!
//! Each attack runs in a separate process at low priority. Otherwise, on a small machine, its own
//! CPU use would slow down the normal clients. The test has its own network namespace, because
//! congestion control is a setting of the machine. Periods with and without an attack alternate,
//! and their medians are compared, because the speed of a shared machine varies. Delays that also
//! affect direct requests to the app are not attributed to the ingress.

use std::fmt::Write as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::attack::{self, Attack};
use fleet_cluster_tests::cluster::{Cluster, DOMAIN};
use fleet_cluster_tests::history::History;
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::netns::{Lan, alone};
use fleet_cluster_tests::process::{self, Favoured, Process, Role};
use fleet_cluster_tests::version_app::{self, APP};
use fleet_cluster_tests::wait;
use fleet_cluster_tests::workload::{Load, Running};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

/// The normal requests per second, and the number of requests in one period.
const RATE: u32 = 150;
const SPAN: usize = 150;
/// The number of rounds through all attacks. An attack that exceeds its limit is measured up to
/// `RETRIES` more times.
const ROUNDS: usize = 2;
const LONG_ROUNDS: usize = 9;
const DOUBTS: usize = 3;
/// The minimum baseline for the p99. On a machine with one busy process per core, a request can
/// wait for two time slices.
const AUDIBLE: Duration = Duration::from_millis(10);
/// The minimum baseline with two rounds instead of nine. On a shared machine, a p99 of 70 ms has
/// been measured without any attack.
const SHORT_AUDIBLE: Duration = Duration::from_millis(500);
/// The maximum memory growth of the ingress per attack, and per idle connection (docs/ingress.md).
const GROWTH_MIB: f64 = 96.0;
const IDLE_KIB: f64 = 24.0;
/// The maximum memory growth between the first and the last round of the long run.
const LEAK_MIB: f64 = 24.0;

/// Normal and hostile clients use different services, so that the test measures the ingress and not
/// the app.
const MANIFEST: &str = "services:
  web: {command: [/usr/bin/python3, -I, -B, app.py], port: 3000, health: /, scale: 2}
  attacked: {command: [/usr/bin/python3, -I, -B, app.py], port: 3001, scale: 1}
";

#[tokio::test(flavor = "multi_thread")]
async fn those_beside_hostile_clients_notice_little() -> Result<()> {
    if !Lan::possible() || alone("hostile_clients::those_beside_hostile_clients_notice_little")? {
        return Ok(());
    }
    let long = long_run();
    let cluster = Cluster::start(1).await?;
    version_app::deploy_with_manifest(&cluster, Some(MANIFEST), &["one"]).await?;
    let mut siege = Siege::lay(&cluster).await?;
    let start = siege.resident()?;
    let mut after_first = start;
    for round in 0..if long { LONG_ROUNDS } else { ROUNDS } {
        for attack in Attack::ALL {
            siege.span(None).await?;
            siege.span(Some(attack)).await?;
        }
        if round == 0 {
            after_first = siege.resident()?;
        }
    }
    for _ in 0..DOUBTS {
        for attack in siege.noticed() {
            siege.span(None).await?;
            siege.span(Some(attack)).await?;
        }
    }
    let leaked = siege.resident()? - after_first;
    let (spans, heard) = siege.lift().await?;
    println!("{}", table(&spans, &heard, start)?);
    ensure!(heard.through.failed() == 0, "{}", heard.through);
    for attack in Attack::ALL {
        judge(attack, &spans, &heard)?;
    }
    // After only two rounds, a leak cannot be distinguished from memory that the allocator retains.
    ensure!(
        !long || leaked < LEAK_MIB,
        "{leaked:.1} MiB more after the last round than after the first"
    );
    cluster.end()
}

/// One ingress under normal load, and the periods measured so far.
struct Siege {
    ingress: Process,
    address: std::net::SocketAddr,
    load: Running,
    /// The same load, sent directly to the same frontends.
    straight: Running,
    spans: Vec<Span>,
    _favoured: Vec<Favoured>,
}

/// The requests of the normal clients, through the ingress and direct.
struct Heard {
    through: History,
    straight: History,
}

/// A period with or without an attack.
struct Span {
    attack: Option<Attack>,
    from: Instant,
    to: Instant,
    /// The growth of the ingress's resident memory in MiB.
    grown: f64,
    /// The CPU time of the ingress as a fraction of the period.
    busy: f64,
}

impl Siege {
    async fn lay(cluster: &Cluster) -> Result<Self> {
        let node = &cluster.nodes[0];
        let load = Load {
            host: version_app::host(),
            path: "/".to_owned(),
            ingresses: vec![node.http()],
            rate: RATE,
        };
        // The measured processes get priority over the attacker, the attacked service and any other
        // load.
        let honest = |process: &Process| process.variable("SERVICE").as_deref() == Some("web");
        let asked: Vec<Process> = node.frontends().into_iter().filter(honest).collect();
        let ports = asked.iter().filter_map(|process| process.variable("PORT"));
        let ports: Vec<u16> = ports.map(|port| port.parse()).collect::<Result<_, _>>()?;
        let straight = Load {
            ingresses: ports
                .iter()
                .map(|port| ([127, 0, 0, 1], *port).into())
                .collect(),
            ..load.clone()
        };
        let measured = [node.process(Role::Ingress)?, process::own()?];
        let favoured = measured.into_iter().chain(asked);
        let favoured = favoured.map(|process| process.favour()).collect();
        let siege = Self {
            ingress: node.process(Role::Ingress)?,
            address: node.http(),
            load: load.start(),
            straight: straight.start(),
            spans: Vec::new(),
            _favoured: favoured,
        };
        // Warm-up.
        siege.load.more(SPAN).await?;
        Ok(siege)
    }

    /// Measures one period. An attack lasts from its start until after all its connections are
    /// open.
    async fn span(&mut self, attack: Option<Attack>) -> Result<()> {
        let (size, used) = (self.resident()?, self.ingress.cpu_time()?);
        let from = Instant::now();
        let mut attacker = attack
            .map(|attack| Attacker::begin(attack, self.address))
            .transpose()?;
        self.load.more(SPAN).await?;
        if let Some(attacker) = &mut attacker {
            attacker.stands().await?;
            self.load.more(SPAN / 2).await?;
        }
        let to = Instant::now();
        let busy = self.ingress.cpu_time()?.saturating_sub(used);
        self.spans.push(Span {
            attack,
            from,
            to,
            grown: self.resident()? - size,
            busy: busy.as_secs_f64() / to.duration_since(from).as_secs_f64(),
        });
        if let Some(attacker) = attacker {
            attacker.end().await?;
            // Its remaining connections must not affect the next period.
            wait::until("its connections to end", async || {
                let left = attack::connections_at(self.address.port())?;
                ensure!(left == 0, "{left} of its connections are there yet");
                Ok(())
            })
            .await?;
        }
        ensure!(self.ingress.is_alive(), "{attack:?} ended the ingress");
        Ok(())
    }

    /// Returns the attacks that have exceeded their limits so far.
    fn noticed(&self) -> Vec<Attack> {
        let heard = Heard {
            through: self.load.so_far(),
            straight: self.straight.so_far(),
        };
        let noticed = |attack: &Attack| judge(*attack, &self.spans, &heard).is_err();
        Attack::ALL.into_iter().filter(noticed).collect()
    }

    fn resident(&self) -> Result<f64> {
        resident(&self.ingress)
    }

    async fn lift(self) -> Result<(Vec<Span>, Heard)> {
        let heard = Heard {
            through: self.load.stop().await?,
            straight: self.straight.stop().await?,
        };
        Ok((self.spans, heard))
    }
}

/// The process of an attack.
struct Attacker {
    child: Child,
    said: BufReader<tokio::process::ChildStdout>,
}

impl Attacker {
    fn begin(attack: Attack, address: std::net::SocketAddr) -> Result<Self> {
        let host = format!("attacked.prod.{APP}.{DOMAIN}");
        let mut child = Command::new(env!("CARGO_BIN_EXE_fleet-attack"))
            .args([attack.name(), &address.to_string(), &host])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("starting an attack")?;
        let said = BufReader::new(child.stdout.take().context("it has an output")?);
        Ok(Self { child, said })
    }

    /// Waits until all its connections are open.
    async fn stands(&mut self) -> Result<()> {
        let mut line = String::new();
        let said = tokio::time::timeout(wait::GENEROUS, self.said.read_line(&mut line)).await;
        said.context("the attack does not come about")??;
        ensure!(line.trim() == "standing", "the attack said {line:?}");
        Ok(())
    }

    async fn end(mut self) -> Result<()> {
        self.child.kill().await?;
        Ok(())
    }
}

/// Returns the median of the p99 latencies of the periods with this attack.
fn p99(spans: &[Span], attack: Option<Attack>, history: &History) -> Duration {
    let spans = spans.iter().filter(|span| span.attack == attack);
    let mut p99s: Vec<Duration> = spans
        .map(|span| history.between(span.from, span.to).percentile(0.99))
        .collect();
    p99s.sort_unstable();
    let middle = p99s.len() / 2;
    match p99s.len() % 2 {
        0 if middle > 0 => (p99s[middle - 1] + p99s[middle]) / 2,
        _ => p99s.get(middle).copied().unwrap_or_default(),
    }
}

fn most(spans: &[Span], attack: Attack, of: impl Fn(&Span) -> f64) -> f64 {
    let spans = spans.iter().filter(|span| span.attack == Some(attack));
    spans.map(of).fold(0.0, f64::max)
}

/// Returns the baseline p99. The p99 during the attack must be less than twice as high.
fn accepted(attack: Attack, spans: &[Span], heard: &Heard) -> Duration {
    let without = p99(spans, None, &heard.through);
    match std::env::var_os("FLEET_LONG") {
        Some(_) => without.max(AUDIBLE),
        None => without
            .max(SHORT_AUDIBLE)
            .max(p99(spans, Some(attack), &heard.straight)),
    }
}

fn judge(attack: Attack, spans: &[Span], heard: &Heard) -> Result<()> {
    let beside = p99(spans, Some(attack), &heard.through);
    let accepted = accepted(attack, spans, heard);
    ensure!(
        beside < 2 * accepted,
        "{attack:?}: p99 {beside:?} beside it, twice {accepted:?} would be too much"
    );
    let grown = most(spans, attack, |span| span.grown);
    let bound = match attack {
        Attack::Idle => attack.connections() as f64 * IDLE_KIB / 1024.0,
        _ => GROWTH_MIB,
    };
    ensure!(grown < bound, "{attack:?}: {grown:.1} MiB more");
    Ok(())
}

fn table(spans: &[Span], heard: &Heard, start: f64) -> Result<String> {
    let Heard { through, straight } = heard;
    let without = p99(spans, None, through);
    let mut text = format!(
        "{through}\np99 without an attack {without:.1?}; the ingress had {start:.1} MiB at first\n\
         attack          connections  p99 beside  at the app  MiB added  processors used\n"
    );
    for attack in Attack::ALL {
        writeln!(
            text,
            "{:<15} {:>11} {:>11} {:>11} {:>10.1} {:>16.2}",
            attack.name(),
            attack.connections(),
            format!("{:.1?}", p99(spans, Some(attack), through)),
            format!("{:.1?}", p99(spans, Some(attack), straight)),
            most(spans, attack, |span| span.grown),
            most(spans, attack, |span| span.busy),
        )?;
    }
    Ok(text)
}

fn resident(process: &Process) -> Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{}/status", process.pid))?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line
        .and_then(|line| line.trim().strip_suffix("kB"))
        .unwrap_or("0");
    Ok(kib.trim().parse::<f64>()? / 1024.0)
}
