//! `./dev bench logs`: the CPU time that storing an app's output takes. The same app runs under
//! each collector, and a result counts only if every line was stored.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;

use crate::app::APP;
use crate::binaries;
use crate::cluster::Cluster;
use crate::process::{self, Process, Role};
use crate::programs::KillOnDrop;
use crate::repository::Repository;
use crate::{programs, wait};

const PYTHON: &str = "/usr/bin/python3";
const PROGRAM: &str = include_str!("../fixtures/log_lines.py");
const JOURNALD: &str = "/usr/lib/systemd/systemd-journald";
/// A script that starts journald. It runs in new mount and network namespaces, so it does not touch
/// the machine's journal.
const PRIVATE_JOURNALD: &str = r#"
    mount -t tmpfs tmpfs /run
    mount --bind "$1" /var/log
    mkdir -p /run/systemd/journald.conf.d
    printf '%s\n' '[Journal]' Storage=persistent RateLimitBurst=0 ReadKMsg=no Audit= \
        ForwardToSyslog=no ForwardToWall=no > /run/systemd/journald.conf.d/zz-bench.conf
    SYSTEMD_LOG_TARGET=null exec "$0"
"#;
const DEADLINE: Duration = Duration::from_secs(1200);

pub struct Cost {
    /// The CPU time of the processes that receive and store the lines.
    pub collector: Duration,
    /// The CPU time of the app while it prints.
    pub app: Duration,
    pub disk_bytes: u64,
}

/// Measures each log collector and passes its cost to `report`, or `None` if it cannot run here.
pub async fn run(lines: u32, report: impl Fn(&str, Option<Cost>)) -> Result<()> {
    report("fleet", Some(fleet(lines).await?));
    report("JSON file", Some(json_file(lines).await?));
    report("systemd-journald", journald(lines).await?);
    Ok(())
}

async fn fleet(lines: u32) -> Result<Cost> {
    let cluster = Cluster::start(1).await?;
    let mut repository = Repository::create(&cluster.path().join(APP))?;
    let service = format!("{{command: [{PYTHON}, app.py, '{lines}'], scale: 1}}");
    repository.write("fleet.yml", &format!("services:\n  www: {service}\n"))?;
    repository.write("app.py", PROGRAM)?;
    repository.commit("Print lines")?;
    let cli = cluster.cli.in_dir(&repository.dir);
    cli.ok(&["apps", "create", APP]).await?;
    cli.ok(&["deploy", "--wait"]).await?;
    let node = &cluster.nodes[0];
    let app = print_lines(&node.process(Role::Frontend)?).await?;
    let dir = node.dir.join("logs/apps");
    wait_until_stored(lines, "zstd -dcf */*", &dir).await?;
    let cost = Cost {
        // The supervisor reads the app's output and passes it to the log writer.
        collector: node.process(Role::Supervisor)?.cpu_time()?
            + node.process(Role::LogWriter)?.cpu_time()?,
        app,
        disk_bytes: disk_bytes(&dir)?,
    };
    cluster.end().map(|()| cost)
}

async fn json_file(lines: u32) -> Result<Cost> {
    let dir = tempfile::tempdir()?;
    let mut writer = Command::new(binaries::example("json_file")?);
    writer
        .stdin(Stdio::piped())
        .stdout(File::create(dir.path().join("log"))?);
    let mut writer = KillOnDrop(writer.spawn()?);
    let mut app = Command::new(PYTHON);
    app.stdout(writer.0.stdin.take().context("no pipe")?);
    measure_collector(lines, app, &writer.0, dir.path(), "cat log").await
}

async fn journald(lines: u32) -> Result<Option<Cost>> {
    if !rustix::process::geteuid().is_root() || !Path::new(JOURNALD).exists() {
        return Ok(None);
    }
    let dir = tempfile::tempdir()?;
    let mut daemon = Command::new("unshare");
    daemon.args(["--mount", "--net", "sh", "-ec", PRIVATE_JOURNALD, JOURNALD]);
    let daemon = KillOnDrop(daemon.arg(dir.path()).spawn()?);
    let pid = daemon.0.id().to_string();
    wait::until_true("journald to start", async || {
        let run = Path::new("/proc").join(&pid).join("root/run/systemd");
        run.join("journald.conf.d/zz-bench.conf").exists() && run.join("journal/stdout").exists()
    })
    .await?;
    let inside = |arguments: &[&str]| {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--target", &pid]).args(arguments);
        command
    };
    // Makes journald write to the disk. Until the flush, it writes to /run.
    let flush = async || programs::run(&mut inside(&["journalctl", "--flush"]));
    wait::until("the persistent journal", flush).await?;
    let (app, dump) = (
        inside(&["systemd-cat", PYTHON]),
        "journalctl -D journal -o cat",
    );
    measure_collector(lines, app, &daemon.0, dir.path(), dump)
        .await
        .map(Some)
}

async fn measure_collector(
    lines: u32,
    mut python: Command,
    collector: &Child,
    dir: &Path,
    dump: &str,
) -> Result<Cost> {
    let app = KillOnDrop(python.args(["-c", PROGRAM, &lines.to_string()]).spawn()?);
    let app = print_lines(&process::of_child(&app.0)?).await?;
    wait_until_stored(lines, dump, dir).await?;
    Ok(Cost {
        collector: process::of_child(collector)?.cpu_time()?,
        app,
        disk_bytes: disk_bytes(dir)?,
    })
}

/// Lets the app print its lines, and returns the CPU time for that. The app stops itself with
/// SIGSTOP before and after printing.
async fn print_lines(app: &Process) -> Result<Duration> {
    let cpu_time_if_stopped = async || {
        let status = fs::read_to_string(format!("/proc/{}/status", app.pid))?;
        ensure!(status.contains("(stopped)"), "it is running");
        app.cpu_time()
    };
    let before = wait::until("the app to start", cpu_time_if_stopped).await?;
    app.signal(Signal::CONT)?;
    Ok(wait::until_within("the app to finish", DEADLINE, cpu_time_if_stopped).await? - before)
}

/// Waits until the shell command `dump` prints all lines of the app.
async fn wait_until_stored(lines: u32, dump: &str, dir: &Path) -> Result<()> {
    let mut count = Command::new("sh");
    count
        .arg("-c")
        .arg(format!("{dump} | grep -ac level=info"))
        .current_dir(dir);
    wait::until("all lines", async || {
        let stored: u32 = programs::run(&mut count)?.trim().parse()?;
        ensure!(stored == lines, "{stored} of {lines} lines are stored");
        Ok(())
    })
    .await
}

fn disk_bytes(dir: &Path) -> Result<u64> {
    let output = programs::run(Command::new("du").arg("-sB1").arg(dir))?;
    Ok(output.split('\t').next().unwrap_or_default().parse()?)
}
