//! Domains with paths, redirects, headers and compression, and names that change under load.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::Project;
use fleet_cluster_tests::workload::{self, Load};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

pub(crate) async fn deploy(cluster: &Cluster, name: &str) -> Result<Project> {
    let app = Project::copy_of(cluster, name, "cluster-tests/fixtures/routes").await?;
    app.deploy().await.map(|_| app)
}

async fn add(app: &Project, arguments: &str) -> Result<()> {
    app.cli
        .line(&format!(
            "domains add --no-dns-check --no-certificate {arguments}"
        ))
        .await
        .map(drop)
}

fn curl_command(cluster: &Cluster, arguments: &str) -> Command {
    let (mut command, node) = (Command::new("curl"), &cluster.nodes[0]);
    command
        .args(["-sSN", "--noproxy", "*", "--max-time", "60", "--path-as-is"])
        .kill_on_drop(true);
    command.args([
        "--connect-to",
        &format!(":443:{}", node.https()),
        "--connect-to",
        &format!("::{}", node.http()),
    ]);
    command.args(arguments.split(' '));
    command
}

/// Returns the head in lowercase, and the body.
pub(crate) async fn curl(cluster: &Cluster, arguments: &str) -> Result<(String, String)> {
    let output = curl_command(cluster, arguments).arg("-i").output().await?;
    ensure!(
        output.status.success(),
        "{arguments}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let text = String::from_utf8(output.stdout)?;
    let (head, body) = text.split_once("\r\n\r\n").context("no head")?;
    Ok((head.to_ascii_lowercase() + "\r\n", body.to_owned()))
}

#[tokio::test(flavor = "multi_thread")]
async fn paths_redirects_headers_and_compression() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (shop, blog) = (
        deploy(&cluster, "shop").await?,
        deploy(&cluster, "blog").await?,
    );
    add(
        &shop,
        "https://A.example/ --compress --hsts --header X-Frame-Options:DENY --header Server:",
    )
    .await?;
    add(&shop, "a.example/api/* --service api --strip").await?;
    add(&blog, "a.example/api/blog").await?;
    add(&blog, "*.a.example").await?;
    add(&shop, "www.a.example --redirect a.example").await?;
    add(
        &shop,
        "a.example/old --redirect https://b.example/new --temporary",
    )
    .await?;
    for (request, expected) in [
        (
            "a.example/apis -H X-Forwarded-Prefix:/forged",
            "shop web /apis -",
        ),
        ("a.example/api?q=/", "shop api /?q=/ /api"),
        (
            "-k https://a.example/api/v1/a%2Fb",
            "shop api /v1/a%2Fb /api",
        ),
        ("-k https://a.example/api/blog/1", "blog web /api/blog/1 -"),
        ("x.a.example/api", "blog web /api -"),
        (
            "www.a.example:8080//other?q",
            "location: http://a.example:8080//other?q\r",
        ),
        ("-k https://www.a.example", "http/2 308"),
        ("a.example/old/1", "location: https://b.example/new/1\r"),
        (
            "-k https://a.example",
            "strict-transport-security: max-age=31536000",
        ),
    ] {
        let (head, body) = curl(&cluster, request).await?;
        ensure!(
            body.trim() == expected || head.contains(expected),
            "{request}: {head}{body}"
        );
    }
    let (head, _) = curl(&cluster, "--compressed a.example").await?;
    ensure!(
        head.contains("x-frame-options: deny")
            && ["server:", "strict-", "content-encoding"]
                .iter()
                .all(|it| !head.contains(it)),
        "{head}"
    );
    for (arguments, problem) in [
        ("b.example --redirect a.example/old", "would not end"),
        ("a.example --redirect www.a.example", "would not end"),
        ("a.example/api/blog", "belongs to blog/prod"),
        ("a.example --header Content-Length:1", "cannot be changed"),
        ("a.example/a/../b", "in segments"),
        ("a.example --service wep", "web"),
        (&blog.host("web"), "fleet assigns the host names"),
    ] {
        let error = add(&shop, arguments)
            .await
            .err()
            .context(arguments.to_owned())?;
        ensure!(format!("{error:#}").contains(problem), "{error:#}");
    }
    check_compression(&cluster).await?;

    shop.replace("fleet.yml", "  api: *server", "")?;
    ensure!(
        shop.cli
            .run(&["deploy"])
            .await?
            .stderr
            .contains("a.example/api leads to api")
    );
    shop.cli.line("domains remove a.example/api --wait").await?;
    ensure!(
        curl(&cluster, "a.example/api")
            .await?
            .1
            .starts_with("shop web")
    );
    cluster.end()
}

async fn check_compression(cluster: &Cluster) -> Result<()> {
    let (_, plain) = curl(cluster, "a.example/numbers").await?;
    for url in ["a.example", "-k https://a.example"] {
        for (offer, coding) in [
            ("br,gzip", "gzip"),
            ("gzip,zstd", "zstd"),
            ("zstd;q=0.5,gzip", "gzip"),
        ] {
            let options = format!("--compressed -H Accept-Encoding:{offer} {url}");
            let (head, body) = curl(cluster, &format!("{options}/numbers")).await?;
            let expected = [
                &format!("content-encoding: {coding}"),
                "vary: accept-encoding",
                "etag: w/\"tag\"",
            ];
            ensure!(
                body == plain && expected.iter().all(|it| head.contains(it)),
                "{head}"
            );

            // The app continues only after its first line has arrived.
            let mut paused = curl_command(cluster, &format!("{options}/paused"))
                .stdout(Stdio::piped())
                .spawn()?;
            let mut lines = BufReader::new(paused.stdout.take().context("no output")?).lines();
            ensure!(lines.next_line().await?.is_some());
            curl(cluster, "a.example/resume").await?;
            ensure!(
                lines.next_line().await?.as_deref() == Some("resumed")
                    && paused.wait().await?.success()
            );
        }
    }
    for header in [
        "Wanted-Type:text/event-stream",
        "Wanted-Type:image/png",
        "Accept-Encoding:gzip;q=0",
    ] {
        let (head, body) = curl(
            cluster,
            &format!("--compressed -H {header} a.example/numbers"),
        )
        .await?;
        ensure!(
            body == plain && !head.contains("content-encoding"),
            "{head}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_and_renames_fail_no_request() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let (shop, blog) = (
        deploy(&cluster, "shop").await?,
        deploy(&cluster, "blog").await?,
    );
    shop.replace(
        "fleet.yml",
        "api: *server",
        "api: {<<: *server, domain: a.example}",
    )?;
    shop.deploy().await?;
    let load = |host| {
        Load {
            host,
            path: "/".to_owned(),
            ingresses: cluster.ingresses(),
            // On a busy machine, the app cannot serve much more, and the ingress sheds the excess.
            rate: 10,
        }
        .start()
    };
    let loads = [load("a.example".to_owned()), load(shop.host("web"))];
    let expect_body = async |host: &str, start: &str| {
        let (head, body) = curl(&cluster, host).await?;
        ensure!(body.starts_with(start), "{host}: not {start}: {head}{body}");
        Ok(())
    };
    for (app, name) in [(&blog, "blog"), (&shop, "shop"), (&blog, "blog")] {
        add(app, "a.example --move").await?;
        shop.deploy().await?;
        expect_body("a.example", name).await?;
    }
    let key = cluster.cli.line("config publickey -a shop").await?;
    cluster
        .cli
        .retry(&["apps", "rename", "shop", "old"])
        .await?;
    ensure!(
        shop.cli
            .run(&["ps", "-a", "shop"])
            .await?
            .stderr
            .contains("renamed to old")
    );
    ensure!(
        cluster
            .cli
            .line("config publickey -a old")
            .await?
            .split(' ')
            .nth(1)
            == key.split(' ').nth(1)
    );
    cluster.cli.line("apps rename blog shop").await?;
    let former = cluster.cli.line("cluster domain").await?;
    cluster.cli.line("cluster domain apps.example").await?;
    workload::wait_until_served(cluster.ingresses()[0], "web.prod.old.apps.example", "/").await?;
    expect_body(&shop.host("web"), "blog").await?;
    shop.cli.line("deploy -a old").await?;
    expect_body("web.prod.old.apps.example", "old").await?;
    for load in loads {
        load.stop_without_failures().await?;
    }
    cluster
        .cli
        .line(&format!("cluster domain --forget {}", former.trim()))
        .await?;
    add(&shop, "b.example").await?;
    expect_body(&shop.host("web"), "404 ").await?;
    cluster.end()
}
