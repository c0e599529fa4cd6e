//! `fleet exec`, `cp`, `proxy` and `run` with a container.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::images::DEADLINE;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{BUSYBOX, isolated, start_with_hello};

#[test]
fn exec_cp_and_proxy_use_the_container_of_the_frontend_and_a_job_has_its_own() -> Result<()> {
    isolated(BUSYBOX, async {
        let (cluster, _registry, app) = start_with_hello(1).await?;
        app.append("fleet.yml", "    scale: 1\n")?;
        app.deploy().await?;
        let frontend = app.wait_for_healthy(1).await?.remove(0).id;
        let local = cluster.path().join("note");
        fs::write(&local, "one\n")?;
        let cli = app.cli.with_stdin(&local);
        let (local, remote) = (local.to_string_lossy(), format!("{frontend}:/note"));

        cli.ok(&["cp", &local, &remote]).await?;
        let script = "cat >> /note; echo $SERVICE; cat /note; exit 7";
        for (verb, expected) in [("exec", "web\none\none\n"), ("run", "web\none\n")] {
            let output = cli.run(&[verb, "web", "--", "sh", "-c", script]).await?;
            ensure!(output.code == 7 && output.stdout == expected, "{output}");
        }

        timeout(DEADLINE, get_through_proxy(&app.cli)).await??;

        // `fleet cp` needs no program in the image, so it still works without /bin.
        cli.ok(&["exec", "web", "--", "mv", "/bin", "/gone"])
            .await?;
        cli.expect_failure(127, &["not found"], &["exec", "web"])
            .await?;
        cli.ok(&["cp", &remote, &local]).await?;
        ensure!(fs::read_to_string(&*local)? == "one\none\n");
        cluster.end()
    })
}

async fn get_through_proxy(cli: &Cli) -> Result<()> {
    let mut proxy = cli.spawn(&["proxy", "0:web:8080"])?;
    let mut stdout = BufReader::new(proxy.stdout.take().context("no pipe")?);
    let (mut line, mut response) = (String::new(), String::new());
    stdout.read_line(&mut line).await?;
    let address = line.split(' ').find(|word| word.starts_with("127.0.0.1:"));
    let mut stream = TcpStream::connect(address.context(line.clone())?).await?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    stream.read_to_string(&mut response).await?;
    ensure!(response.contains("200 OK"), "{response}");
    Ok(proxy.kill().await?)
}
