//! `fleet exec` without a terminal: arguments, errors, exit codes and signals.

use anyhow::{Result, ensure};
use fleet_cluster_tests::cli::{Cli, NOT_FOUND, USAGE};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::terminal::signal;
use fleet_cluster_tests::wait;
use rustix::process::Signal;

use super::{events_with, exits_with, read_line};

/// `admin_frontend` is the name of a frontend of the service `admin`. Each `exec` records a
/// "session opened" event, which must not contain the command's arguments.
pub(super) async fn arguments_and_events(cluster: &Cluster, admin_frontend: &str) -> Result<()> {
    let script = cluster.path().join("script");
    std::fs::write(&script, "echo $SERVICE; cat VERSION >&2\n")?;
    let cli = cluster.cli.with_stdin(&script);
    let verbatim_arguments = [
        "exec", "www", "--", "printf", "[%s]", "", "$(id)", "'\n", "-a", "secret",
    ];
    for (arguments, stdout, stderr) in [
        (&["exec", admin_frontend, "bash"][..], "admin\n", "one\n"),
        (
            &["exec", admin_frontend, "bash", "-a", "shop"],
            "admin\n",
            "one\n",
        ),
        (&["exec", "www"], "www\n", "one\n"),
        (&["exec", "www", "wc", "-w"], "5\n", ""),
        (&["exec", "www", "echo $APP | tr s S"], "Shop\n", ""),
        (&verbatim_arguments, "[][$(id)]['\n][-a][secret]", ""),
    ] {
        let output = cli.ok(arguments).await?;
        ensure!(
            output.stdout == stdout && output.stderr == stderr,
            "{output}"
        );
    }
    let events = events_with(cluster, "session opened").await?;
    ensure!(events.len() == 6, "{events:?}");
    for event in events {
        ensure!(
            event.actor.contains('@') && !event.text.contains("secret"),
            "{event:?}"
        );
    }
    let expected = format!("session opened in {admin_frontend}: exec bash");
    ensure!(events_with(cluster, &expected).await?.len() == 2);
    Ok(())
}

pub(super) async fn errors(cli: &Cli) -> Result<()> {
    let long = "x".repeat(70_000);
    for (code, message, arguments) in [
        (NOT_FOUND, "did you mean \"admin\"", ["admn", "true"]),
        (
            NOT_FOUND,
            "no service or process \"www-999\"",
            ["www-999", "true"],
        ),
        (127, "no-such-program", ["www", "no-such-program"]),
        (USAGE, "at most 65536 bytes", ["www", &long]),
    ] {
        let arguments = [&["--timeout=170s", "exec"], &arguments[..]].concat();
        cli.expect_failure(code, &[message], &arguments).await?;
    }
    Ok(())
}

pub(super) async fn exit_codes(cli: &Cli) -> Result<()> {
    for code in 0..=255 {
        let command = format!("exit {code}");
        let output = cli
            .run(&["--timeout=170s", "exec", "www", &command])
            .await?;
        ensure!(output.code == code && output.stderr.is_empty(), "{output}");
    }
    Ok(())
}

pub(super) async fn signals(cli: &Cli) -> Result<()> {
    // The command does not read its input, which must not delay signals.
    let cli_with_endless_stdin = cli.with_stdin("/dev/zero".as_ref());
    let script = "trap 'echo caught' TERM; echo $$; while :; do sleep 1 & wait; done";
    let mut client = cli_with_endless_stdin.spawn(&["--timeout=170s", "exec", "www", script])?;
    let pid = read_line(&mut client.stdout).await?;
    signal(&client, Signal::TERM)?;
    ensure!(read_line(&mut client.stdout).await? == "caught");
    // The second signal ends the client, whose exit code is 128 plus SIGTERM.
    signal(&client, Signal::TERM)?;
    exits_with(client, 143).await?;
    wait_for_exit(&pid).await?;

    // The reader closes the output, as in `fleet exec www yes | head -1`. The exit code is 128 plus
    // SIGPIPE.
    let mut client = cli.spawn(&["--timeout=170s", "exec", "www", "exec yes $$"])?;
    let pid = read_line(&mut client.stdout.take()).await?;
    exits_with(client, 141).await?;
    wait_for_exit(&pid).await
}

async fn wait_for_exit(pid: &str) -> Result<()> {
    let path = std::path::Path::new("/proc").join(pid);
    wait::until_true("the hang-up of the command", async || !path.exists()).await
}
