//! Hostile clients: slow heads, slow bodies, slow readers, closed HTTP/2 windows, 10,000 idle
//! connections, endless heads and HTTP/2 floods. During an attack, the p99 latency of normal
//! clients stays below twice a baseline, and the memory of the ingress stays bounded.
//!
//! Each attack runs in a separate process, at a lower priority than the measured ones. Otherwise,
//! on a small machine, its own CPU use would slow down the normal clients. The test has its own
//! network namespace, so that it does not depend on the machine's TCP congestion control. Periods
//! with and without an attack alternate, and the medians of their p99 latencies are compared,
//! because the speed of a shared machine varies.
//!
//! The long run is selected with `FLEET_LONG`. In the default, short run, the baseline is at least
//! 500 ms, and at least the p99 of direct requests to the app.

use std::fmt::Write as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::attack::{self, Attack};
use fleet_cluster_tests::cluster::{Cluster, DOMAIN};
use fleet_cluster_tests::history::History;
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::netns::{Lan, run_test_isolated};
use fleet_cluster_tests::process::{self, PriorityGuard, Process, Role};
use fleet_cluster_tests::version_app::{self, APP};
use fleet_cluster_tests::wait;
use fleet_cluster_tests::workload::{Load, RunningLoad};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

/// The normal requests per second, and their minimum number in one period.
const RATE: u32 = 150;
const PERIOD_REQUESTS: usize = 150;
/// The number of rounds through all attacks, in the short and the long run. An attack that exceeds
/// its latency or memory limit is measured up to `RETRIES` more times.
const ROUNDS: usize = 2;
const LONG_ROUNDS: usize = 9;
const RETRIES: usize = 3;
/// The lower bound for the baseline p99, against which the p99 during an attack is compared. On a
/// machine with one busy process per core, a request can wait for two time slices.
const MIN_BASELINE: Duration = Duration::from_millis(10);
/// Replaces [`MIN_BASELINE`] in the short run, which has two rounds instead of nine. On a shared
/// machine, a p99 of 70 ms has been measured without any attack.
const SHORT_MIN_BASELINE: Duration = Duration::from_millis(500);
/// The maximum memory growth of the ingress per attack, and per idle connection
/// (docs/reference/ingress.md).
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
#[ignore = "long"]
async fn attacks_barely_affect_normal_clients() -> Result<()> {
    if !Lan::available()
        || run_test_isolated("hostile_clients::attacks_barely_affect_normal_clients")?
    {
        return Ok(());
    }
    let long = long_run();
    let cluster = Cluster::start(1).await?;
    version_app::deploy_with_manifest(&cluster, Some(MANIFEST), &["one"]).await?;
    let mut experiment = Experiment::start(&cluster).await?;
    let start = experiment.resident_mib()?;
    let mut after_first = start;
    for round in 0..if long { LONG_ROUNDS } else { ROUNDS } {
        for attack in Attack::ALL {
            experiment.measure(None).await?;
            experiment.measure(Some(attack)).await?;
        }
        if round == 0 {
            after_first = experiment.resident_mib()?;
        }
    }
    for _ in 0..RETRIES {
        for attack in experiment.failing() {
            experiment.measure(None).await?;
            experiment.measure(Some(attack)).await?;
        }
    }
    let leaked_mib = experiment.resident_mib()? - after_first;
    let (periods, histories) = experiment.stop().await?;
    println!("{}", table(&periods, &histories, start)?);
    ensure!(histories.proxied.failed() == 0, "{}", histories.proxied);
    for attack in Attack::ALL {
        check(attack, &periods, &histories)?;
    }
    // After only two rounds, a leak cannot be distinguished from memory that the allocator retains.
    ensure!(
        !long || leaked_mib < LEAK_MIB,
        "{leaked_mib:.1} MiB more after the last round than after the first"
    );
    cluster.end()
}

/// One ingress under normal load, and the periods measured so far.
struct Experiment {
    ingress: Process,
    address: std::net::SocketAddr,
    load: RunningLoad,
    /// The same load, sent directly to the same frontends.
    direct: RunningLoad,
    periods: Vec<Period>,
    _prioritised: Vec<PriorityGuard>,
}

/// The requests of the normal clients, through the ingress and direct.
struct Histories {
    proxied: History,
    direct: History,
}

/// A period with or without an attack.
struct Period {
    attack: Option<Attack>,
    from: Instant,
    to: Instant,
    /// The growth of the ingress's resident memory in MiB.
    growth_mib: f64,
    /// The CPU time of the ingress as a fraction of the period.
    cpu_share: f64,
}

impl Experiment {
    async fn start(cluster: &Cluster) -> Result<Self> {
        let node = &cluster.nodes[0];
        let load = Load {
            host: version_app::host(),
            path: "/".to_owned(),
            ingresses: vec![node.http()],
            rate: RATE,
        };
        // The measured processes get priority over the attacker, the attacked service and all other
        // processes.
        let is_normal = |process: &Process| process.variable("SERVICE").as_deref() == Some("web");
        let normal_frontends: Vec<Process> =
            node.frontends().into_iter().filter(is_normal).collect();
        let ports = normal_frontends
            .iter()
            .filter_map(|process| process.variable("PORT"));
        let ports: Vec<u16> = ports.map(|port| port.parse()).collect::<Result<_, _>>()?;
        let direct = Load {
            ingresses: ports
                .iter()
                .map(|port| ([127, 0, 0, 1], *port).into())
                .collect(),
            ..load.clone()
        };
        let measured = [node.process(Role::Ingress)?, process::own()?];
        let prioritised = measured.into_iter().chain(normal_frontends);
        let prioritised = prioritised.map(|process| process.prioritise()).collect();
        let experiment = Self {
            ingress: node.process(Role::Ingress)?,
            address: node.http(),
            load: load.start(),
            direct: direct.start(),
            periods: Vec::new(),
            _prioritised: prioritised,
        };
        // Warm-up.
        experiment.load.wait_for_requests(PERIOD_REQUESTS).await?;
        Ok(experiment)
    }

    /// Measures one period. With an attack, the period lasts until some time after all the
    /// attacker's connections are open.
    async fn measure(&mut self, attack: Option<Attack>) -> Result<()> {
        let (size, used) = (self.resident_mib()?, self.ingress.cpu_time()?);
        let from = Instant::now();
        let mut attacker = attack
            .map(|attack| Attacker::spawn(attack, self.address))
            .transpose()?;
        self.load.wait_for_requests(PERIOD_REQUESTS).await?;
        if let Some(attacker) = &mut attacker {
            attacker.wait_until_established().await?;
            self.load.wait_for_requests(PERIOD_REQUESTS / 2).await?;
        }
        let to = Instant::now();
        let cpu_time = self.ingress.cpu_time()?.saturating_sub(used);
        self.periods.push(Period {
            attack,
            from,
            to,
            growth_mib: self.resident_mib()? - size,
            cpu_share: cpu_time.as_secs_f64() / to.duration_since(from).as_secs_f64(),
        });
        if let Some(attacker) = attacker {
            attacker.end().await?;
            // The attacker's remaining connections must not affect the next period.
            wait::until("the attacker's connections to close", async || {
                let open_count = attack::connections_at(self.address.port())?;
                ensure!(open_count == 0, "{open_count} connections are still open");
                Ok(())
            })
            .await?;
        }
        ensure!(
            self.ingress.is_alive(),
            "the ingress exited during {attack:?}"
        );
        Ok(())
    }

    /// Returns the attacks that have exceeded their limits so far.
    fn failing(&self) -> Vec<Attack> {
        let histories = Histories {
            proxied: self.load.so_far(),
            direct: self.direct.so_far(),
        };
        let failing = |attack: &Attack| check(*attack, &self.periods, &histories).is_err();
        Attack::ALL.into_iter().filter(failing).collect()
    }

    fn resident_mib(&self) -> Result<f64> {
        resident_mib(&self.ingress)
    }

    async fn stop(self) -> Result<(Vec<Period>, Histories)> {
        let histories = Histories {
            proxied: self.load.stop().await?,
            direct: self.direct.stop().await?,
        };
        Ok((self.periods, histories))
    }
}

/// The process of an attack.
struct Attacker {
    child: Child,
    stdout: BufReader<tokio::process::ChildStdout>,
}

impl Attacker {
    fn spawn(attack: Attack, address: std::net::SocketAddr) -> Result<Self> {
        let host = format!("attacked.prod.{APP}.{DOMAIN}");
        let mut child = Command::new(env!("CARGO_BIN_EXE_fleet-attack"))
            .args([attack.name(), &address.to_string(), &host])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("starting an attack")?;
        let stdout = BufReader::new(
            child
                .stdout
                .take()
                .context("standard output is not piped")?,
        );
        Ok(Self { child, stdout })
    }

    /// Waits until all its connections are open.
    async fn wait_until_established(&mut self) -> Result<()> {
        let mut line = String::new();
        let read =
            tokio::time::timeout(wait::DEFAULT_DEADLINE, self.stdout.read_line(&mut line)).await;
        read.context("the attack was not established in time")??;
        ensure!(
            line.trim() == "established",
            "the attacker printed {line:?}"
        );
        Ok(())
    }

    async fn end(mut self) -> Result<()> {
        self.child.kill().await?;
        Ok(())
    }
}

/// Returns the median of the p99 latencies of the periods with this attack.
fn p99(periods: &[Period], attack: Option<Attack>, history: &History) -> Duration {
    let periods = periods.iter().filter(|period| period.attack == attack);
    let mut p99s: Vec<Duration> = periods
        .map(|period| history.between(period.from, period.to).percentile(0.99))
        .collect();
    p99s.sort_unstable();
    let middle = p99s.len() / 2;
    match p99s.len() % 2 {
        0 if middle > 0 => (p99s[middle - 1] + p99s[middle]) / 2,
        _ => p99s.get(middle).copied().unwrap_or_default(),
    }
}

fn maximum(periods: &[Period], attack: Attack, value_of: impl Fn(&Period) -> f64) -> f64 {
    let periods = periods
        .iter()
        .filter(|period| period.attack == Some(attack));
    periods.map(value_of).fold(0.0, f64::max)
}

/// Returns the baseline p99. The p99 during the attack must be less than twice as high.
fn baseline(attack: Attack, periods: &[Period], histories: &Histories) -> Duration {
    let p99_without_attack = p99(periods, None, &histories.proxied);
    match long_run() {
        true => p99_without_attack.max(MIN_BASELINE),
        false => p99_without_attack.max(SHORT_MIN_BASELINE).max(p99(
            periods,
            Some(attack),
            &histories.direct,
        )),
    }
}

fn check(attack: Attack, periods: &[Period], histories: &Histories) -> Result<()> {
    let p99_during_attack = p99(periods, Some(attack), &histories.proxied);
    let baseline = baseline(attack, periods, histories);
    ensure!(
        p99_during_attack < 2 * baseline,
        "{attack:?}: p99 is {p99_during_attack:?}, the limit is twice {baseline:?}"
    );
    let growth_mib = maximum(periods, attack, |period| period.growth_mib);
    let bound = match attack {
        Attack::Idle => attack.connections() as f64 * IDLE_KIB / 1024.0,
        _ => GROWTH_MIB,
    };
    ensure!(
        growth_mib < bound,
        "{attack:?}: the ingress grew by {growth_mib:.1} MiB"
    );
    Ok(())
}

/// Formats the results. `start` is the resident memory of the ingress before the first period, in
/// MiB.
fn table(periods: &[Period], histories: &Histories, start: f64) -> Result<String> {
    let Histories { proxied, direct } = histories;
    let p99_without_attack = p99(periods, None, proxied);
    let mut text = format!(
        "{proxied}\np99 without an attack {p99_without_attack:.1?}; the ingress had {start:.1} MiB at first\n\
         attack          connections  p99 normal  p99 direct  MiB added       cores used\n"
    );
    for attack in Attack::ALL {
        writeln!(
            text,
            "{:<15} {:>11} {:>11} {:>11} {:>10.1} {:>16.2}",
            attack.name(),
            attack.connections(),
            format!("{:.1?}", p99(periods, Some(attack), proxied)),
            format!("{:.1?}", p99(periods, Some(attack), direct)),
            maximum(periods, attack, |period| period.growth_mib),
            maximum(periods, attack, |period| period.cpu_share),
        )?;
    }
    Ok(text)
}

fn resident_mib(process: &Process) -> Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{}/status", process.pid))?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line
        .and_then(|line| line.trim().strip_suffix("kB"))
        .unwrap_or("0");
    Ok(kib.trim().parse::<f64>()? / 1024.0)
}
