//! What a container writes outside its volumes is named and kept, and a deploy checks the home page.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::images::{DEADLINE, Project};
use fleet_cluster_tests::{faults, wait};

use super::{BUSYBOX, isolated, start_with_hello};

#[test]
fn written_files_are_kept_and_fill_the_advised_volumes() -> Result<()> {
    isolated(BUSYBOX, async {
        let (mut cluster, _registry, app) = start_with_hello(1).await?;
        let image = "RUN cd /www && mkdir media && echo code | tee a.css media/logo media/old && chown -R nobody .\nUSER nobody\n";
        app.append("Dockerfile", image)?;
        app.append("fleet.yml", "    scale: 1\n")?;
        app.deploy().await?;
        let shell = async |line: &str| {
            app.cli
                .ok(&["exec", "web", &format!("cd /www && {line}")])
                .await
        };

        shell("echo first >db").await?;
        faults::power_off(&cluster.nodes[0]).await?;
        cluster.nodes[0].start().await?;
        let id = wait::until_within("the kept layer", DEADLINE, async || {
            let id = app.cli.json(&["kept"]).await?[0]["id"].to_string();
            app.cli
                .line(&format!("cp --kept {id} /www/db rescued"))
                .await?;
            shell("test ! -e db").await.map(|_| id)
        });
        let id = id.await?;
        ensure!(std::fs::read_to_string(app.dir.join("rescued"))? == "first\n");
        app.cli
            .line(&format!("kept purge {id} --no-confirm"))
            .await?;
        app.wait_for_healthy(1).await?;

        shell("mkdir cache && echo row | tee db db-wal media/photo cache/page && rm media/old")
            .await?;
        let advice = follow_advice(&app).await?;
        ensure!(
            advice
                == [
                    r#"volumes: ["/www/media"]"#,
                    r#"keepFiles: ["/www/db"]"#,
                    "stateful: true"
                ]
        );
        shell("echo later | tee -a db media/photo").await?;
        app.write("index.html", "new code")?;
        app.deploy().await?;
        app.expect_page("new code").await?;
        let found = shell("ls media; cat db $(readlink db)-wal media/photo")
            .await?
            .stdout;
        ensure!(
            found == "logo\nphoto\nrow\nlater\nrow\nrow\nlater\n",
            "{found}"
        );
        ensure!(problem(&app).await?.is_none());
        cluster.end()
    })
}

#[test]
fn a_home_page_that_turns_into_an_error_fails_the_deploy() -> Result<()> {
    isolated(BUSYBOX, async {
        let (cluster, _registry, app) = start_with_hello(1).await?;
        app.replace(
            "Dockerfile",
            "COPY index.html /www/",
            "COPY --chmod=755 index.cgi /www/cgi-bin/",
        )?;
        app.write("index.cgi", "#!/bin/sh\nsleep ${DELAY:-0}\necho no database >&2\nprintf 'Status: %s X\\r\\n\\r\\nhome' ${STATUS:-500}\n")?;
        app.append("fleet.yml", "    environment: ['*']\n")?;
        app.cli.line("env guard prod 1").await?;
        let first = app.deploy().await?;
        ensure!(
            first.stderr.contains("answers GET / with status 500"),
            "{first}"
        );
        let repaired = app.cli.line("env set STATUS=200 --promote").await?;
        ensure!(repaired.contains("GET / answers 200"), "{repaired}");
        // Longer than `health.timeout`, as for an app that loads after its server has begun to listen.
        let broken = ["env", "set", "STATUS=500", "DELAY=5", "--promote"];
        app.cli
            .expect_failure(1, &["unlike the previous release", "no database"], &broken)
            .await?;
        app.expect_page("home").await?;
        cluster.end()
    })
}

/// Returns the text of the problem about written files.
pub(super) async fn problem(app: &Project) -> Result<Option<String>> {
    let all = app.cli.json(&["problems"]).await?;
    let found = all["problems"]
        .as_array()
        .context("no list")?
        .iter()
        .find(|it| it["kind"] == "DATA_OUTSIDE_VOLUME");
    found
        .map(|it| Ok(it["message"].as_str().context("no message")?.to_owned()))
        .transpose()
}

/// Adds the lines of the problem to the last service of the manifest, and deploys.
pub(super) async fn follow_advice(app: &Project) -> Result<Vec<String>> {
    let mut last = (None, Instant::now());
    let text = wait::until_within("advice that outlasts a scan", DEADLINE, async || {
        let now = problem(app).await?;
        if now != last.0 {
            last = (now.clone(), Instant::now());
        }
        now.filter(|_| last.1.elapsed() > Duration::from_secs(12))
            .context("there is none")
    });
    let lines = Vec::from_iter(text.await?.split('`').skip(1).step_by(2).map(str::to_owned));
    for line in &lines {
        app.append("fleet.yml", &format!("    {line}\n"))?;
    }
    app.deploy().await.map(|_| lines)
}
