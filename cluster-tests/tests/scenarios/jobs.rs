//! `fleet run`, `fleet attach` and `fleet ps`.
//!
//! Jobs and frontends share one sequence of numbers, as in `web-1` and `task-2`.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::{Cli, NOT_FOUND, REFUSED, USAGE};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::Project;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::terminal::{self, Terminal};
use fleet_cluster_tests::{faults, wait};
use rustix::process::Signal;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::time::timeout;

const MANIFEST: &str = "
services:
  web:
    command: sleep 600
    scale: {count: 1}
  task:
    command: exit 1
    initContainer: {command: exit 1}
    scale: {count: 0}
";

/// A script that numbers its input lines. If it were started a second time, it would begin with 1
/// again.
const COUNTER: &str = r#"n=0; while read -r line; do n=$((n+1)); echo "$n $line"; done; exit 9"#;

async fn deploy(cluster: &Cluster) -> Result<Project> {
    let app = Project::create(cluster, "shop").await?;
    app.write("fleet.yml", MANIFEST)?;
    app.write("VERSION", "one\n")?;
    app.deploy().await?;
    Ok(app)
}

#[tokio::test(flavor = "multi_thread")]
async fn one_off_commands_run_stop_and_report_their_status() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let app = deploy(&cluster).await?;
    let cli = &app.cli;

    // The syntax and output of these commands match Convox, another deployment platform.
    let output = cli
        .ok(&["run", "web", "cat", "-n", "VERSION", "-a", "shop"])
        .await?;
    assert_eq!((&*output.stdout, &*output.stderr), ("     1\tone\n", ""));
    let output = cli.ok(&["run", "web", "sleep", "600", "--detach"]).await?;
    assert_eq!(output.stdout, "Running detached process... OK, web-3\n");
    wait_for_status(cli, "web-2", "complete").await?;
    wait_for_status(cli, "web-3", "running").await?;
    assert_eq!(ids(cli, &["ps"]).await?, ["web-1", "web-3"]);
    let output = cli.ok(&["ps", "stop", "web-3", "--wait"]).await?;
    assert_eq!(output.stdout, "Stopping web-3... OK\n");
    cli.expect_failure(143, &["was stopped: requested by"], &["attach", "web-3"])
        .await?;
    assert_eq!(
        ids(cli, &["ps", "--all"]).await?,
        ["web-1", "web-2", "web-3"]
    );

    // A job can use a release that is not loaded, and a service without frontends.
    cli.ok(&["env", "set", "COLOUR=blue"]).await?;
    let release = ids(cli, &["releases"]).await?.remove(0);
    let script = "x=$SERVICE; echo ${x} $COLOUR; cat; echo oops >&2; exit 42";
    let cli_with_stdin = cli.with_stdin(&app.dir.join("VERSION"));
    let output = cli_with_stdin
        .expect_failure(
            42,
            &["oops"],
            &["run", "task", script, "--release", &release],
        )
        .await?;
    assert_eq!(output.stdout, "task blue\none\n");

    // The exit code is 143 (SIGTERM), or 1 if the timeout expires before the process has started.
    let output = cli.run(&["run", "web", "sleep 600", "--timeout=1"]).await?;
    ensure!([1, 143].contains(&output.code), "{output}");
    ensure!(output.stderr.contains("timed out after 1 s"), "{output}");
    for (code, message, line) in [
        (127, "missing", "run web missing"),
        (1, "", "run web --detach --wait false"),
        (NOT_FOUND, "web", "run wbe true"),
        (USAGE, "4 MiB", "run web --memory 1 true"),
        (REFUSED, "not a job", "attach web-1"),
        (NOT_FOUND, "no process", "ps stop task-1"),
    ] {
        let words: Vec<_> = line.split(' ').collect();
        cli.expect_failure(code, &[message], &words).await?;
    }
    // A stopped frontend is replaced. The jobs above have used the numbers 2 to 7.
    cli.ok(&["ps", "stop", "web-1", "--wait"]).await?;
    assert_eq!(app.wait_for_healthy(1).await?[0].id, "web-8");
    cancel_while_pending(cli, "web-9").await?;
    detach_and_attach(cli, "web-10").await?;
    cluster.end()
}

async fn cancel_while_pending(cli: &Cli, id: &str) -> Result<()> {
    let mut client = cli.spawn(&["run", "web", "--node-labels", "a=b", "true"])?;
    let mut errors = BufReader::new(client.stderr.take().context("no output")?).lines();
    for expected in ["COLOUR are pending", "no node can take"] {
        let line = timeout(wait::DEFAULT_DEADLINE, errors.next_line()).await??;
        let line = line.unwrap_or_default();
        ensure!(line.contains(expected), "{line:?}");
    }
    terminal::signal(&client, Signal::TERM)?;
    ensure!(wait_for_status(cli, id, "failed").await?["started"].is_null());
    Ok(())
}

async fn detach_and_attach(cli: &Cli, id: &str) -> Result<()> {
    let mut terminal = Terminal::spawn(cli.command(&["run", "web", "sh"])?, 30, 100)?;
    terminal.press("code=5; echo $TERM $(stty size)\r").await?;
    terminal.expect("xterm 30 100").await?;
    // As in ssh, `~.` at the start of a line disconnects.
    terminal.press("~.").await?;
    terminal.expect(&format!("fleet attach {id}")).await?;
    let mut terminal = Terminal::spawn(cli.command(&["attach", id])?, 30, 100)?;
    terminal.press("exit $code\r").await?;
    assert_eq!(terminal.exit_code().await?, Some(5));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_job_outlives_killed_daemons_and_clients_and_never_starts_twice() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let app = deploy(&cluster).await?;
    let cli = &app.cli;
    let mut client = Client::start(cli, &["run", "task", COUNTER])?;
    client.exchange("start", 1).await?;
    for (role, number) in [(Role::Agent, 2), (Role::Control, 3), (Role::Supervisor, 4)] {
        let killed = faults::kill(&cluster.nodes[0], role).await?;
        if role == Role::Agent {
            cluster.nodes[0].start().await?;
        }
        faults::wait_for_replacement(&cluster.nodes[0], &killed).await?;
        client.exchange(&format!("{role:?}"), number).await?;
    }
    client.process.kill().await?;

    let mut client = Client::start(cli, &["attach", "task-2"])?;
    client.exchange("attached", 5).await?;
    drop(client.input);
    let status = timeout(wait::DEFAULT_DEADLINE, client.process.wait()).await??;
    assert_eq!(status.code(), Some(9));
    assert_eq!(
        wait_for_status(cli, "task-2", "failed").await?["job"]["exit_status"],
        9
    );

    let job = json(cli, &["run", "--detach", "task", "sleep", "600"]).await?;
    let id = job["id"].as_str().context("no id")?;
    wait_for_status(cli, id, "running").await?;
    faults::power_off(&cluster.nodes[0]).await?;
    cluster.nodes[0].start().await?;
    wait_for_status(cli, id, "failed").await?;
    cluster.end()
}

/// A client that is connected to [`COUNTER`].
struct Client {
    process: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Client {
    fn start(cli: &Cli, arguments: &[&str]) -> Result<Self> {
        let mut command = cli.command(&[&["--timeout", "10m"], arguments].concat())?;
        command.stdin(Stdio::piped()).stderr(Stdio::inherit());
        let mut process = command.kill_on_drop(true).spawn()?;
        Ok(Self {
            input: process.stdin.take().context("no input")?,
            output: BufReader::new(process.stdout.take().context("no output")?).lines(),
            process,
        })
    }

    /// Sends `text` and expects it back as line `number`. Skips earlier output, which a new client
    /// receives first.
    async fn exchange(&mut self, text: &str, number: u32) -> Result<()> {
        self.input.write_all(format!("{text}\n").as_bytes()).await?;
        loop {
            let line = timeout(wait::DEFAULT_DEADLINE, self.output.next_line()).await??;
            let line = line.with_context(|| format!("the output ended before {text:?}"))?;
            if line.ends_with(text) {
                ensure!(line == format!("{number} {text}"), "{line}");
                return Ok(());
            }
        }
    }
}

async fn json(cli: &Cli, arguments: &[&str]) -> Result<Value> {
    let output = cli.ok(&[&["-o", "json"], arguments].concat()).await?;
    Ok(serde_json::from_str(&output.stdout)?)
}

/// Returns the first column of a table.
async fn ids(cli: &Cli, arguments: &[&str]) -> Result<Vec<String>> {
    let table = cli.ok(arguments).await?.stdout;
    let ids = table
        .lines()
        .skip(1)
        .filter_map(|row| row.split(' ').next());
    Ok(ids.map(str::to_owned).collect())
}

async fn wait_for_status(cli: &Cli, id: &str, status: &str) -> Result<Value> {
    wait::until(status, async || {
        let process = json(cli, &["ps", "info", id]).await?;
        ensure!(process["status"] == status, "{process}");
        Ok(process)
    })
    .await
}
