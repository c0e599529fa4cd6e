//! Interactive programs on a pseudo-terminal.

use anyhow::{Result, ensure};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::programs::installed;
use fleet_cluster_tests::terminal::Terminal;

fn exec(cli: &Cli, target: &str, command: &str) -> Result<Terminal> {
    Terminal::spawn(
        cli.command(&["--timeout=170s", "exec", target, command])?,
        30,
        100,
    )
}

/// `admin_frontend` is the name of a frontend of the service `admin`.
pub(super) async fn shell(cli: &Cli, admin_frontend: &str) -> Result<()> {
    let mut terminal = exec(cli, admin_frontend, "bash")?;
    // `prompt''0` and `ready$?` differ from their output, so the echo of the input does not match.
    terminal
        .press("PS1=prompt''0; echo $TERM $(stty size)\r")
        .await?;
    terminal.expect("xterm 30 100").await?;
    terminal
        .press("sh -c 'trap \"stty size\" WINCH; echo ready$?; while :; do sleep 0.1; done'\r")
        .await?;
    terminal.expect("ready0").await?;
    terminal.resize(50, 132)?;
    terminal.expect("50 132").await?;
    terminal.press("\x03").await?;
    terminal.expect("prompt0").await?;
    terminal.press("exit 7\r").await?;
    ensure!(terminal.exit_code().await? == Some(7) && !terminal.is_raw());

    let mut terminal = exec(cli, admin_frontend, "cat")?;
    // As in ssh, `~.` at the start of a line disconnects. The exit code is 128 plus SIGHUP.
    terminal.press("\r~.").await?;
    ensure!(terminal.exit_code().await? == Some(129) && !terminal.is_raw());
    Ok(())
}

#[allow(clippy::print_stderr, reason = "part of a test's output")]
pub(super) async fn vi_and_top(cli: &Cli) -> Result<()> {
    if installed("vi").and(installed("top")).is_none() {
        fleet_testing::skip("vi or top is not installed");
        return Ok(());
    }
    let mut vi = exec(cli, "admin", "cd && vi note")?;
    vi.expect("~").await?;
    vi.press("ihelloo\x1bx:wq\r").await?;
    ensure!(vi.exit_code().await? == Some(0));
    let note = cli.ok(&["exec", "admin", "cat ~/note"]).await?;
    ensure!(note.stdout == "hello\n", "{note}");

    let mut top = exec(cli, "admin", "top")?;
    top.expect("COMMAND").await?;
    top.press("q").await?;
    ensure!(top.exit_code().await? == Some(0));
    Ok(())
}
