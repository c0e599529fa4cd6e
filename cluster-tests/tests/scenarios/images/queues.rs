//! Autoscaling of gunicorn without settings, and of Celery by the length of its queue.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::{
    api::Api,
    cluster::Cluster,
    images::{self, Project, Registry},
    process::Role,
    python, wait,
    workload::Load,
};

use super::isolated;

const PACKAGES: python::Environment = python::Environment {
    name: "python-celery",
    packages: &["celery", "gunicorn", "redis"],
    modules: "celery, gunicorn, redis",
};

/// The query is that of docs/guides/workers.md.
const MANIFEST: &str = r"
resources:
  queue: {type: redis}
  main: {type: postgres, options: {version: 15}}
services:
  web:
    build: .
    command: python3 -m gunicorn --workers 2 --bind :8000 app:web
    port: 8000
    resources: [queue]
  worker:
    build: .
    command: python3 -m celery --app app worker --concurrency 1 --without-mingle --without-gossip
    resources: [queue]
    scale:
      count: 0-3
      targets:
        external:
          - resource: queue
            averageValue: 5
            query: |
              LLEN celery
              HLEN unacked
  report:
    build: .
    command: sleep infinity
    resources: [main]
    scale:
      count: 0-3
      targets:
        external: [{resource: main, query: 'SELECT count(*) FROM generate_series(1, 2)', averageValue: 1}]
";

const APP: &str = r#"
import os, time, celery, redis
app = celery.Celery(broker=os.environ["QUEUE_URL"])
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=1)
store = redis.Redis.from_url(os.environ["QUEUE_URL"])

@app.task
def work(number):
    time.sleep(2)
    store.sadd("done", number)

def web(environ, start_response):
    path, body = environ["PATH_INFO"], "ok"
    if path == "/queue":
        for number in range(60):
            work.delay(number)
    elif path == "/done":
        body = f"{store.scard('done')} done"
    elif path == "/wait":
        time.sleep(0.1)
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body.encode()]
"#;

const DEADLINE: Duration = Duration::from_secs(240);

/// Waits until a service has a wanted number of healthy frontends. Every count must be within its bounds.
async fn wait_for(api: &Api, name: &str, is_wanted: fn(u32) -> bool) -> Result<()> {
    wait::until_within(name, DEADLINE, async || {
        let releases = api.autoscaling("shop", "prod").await?.releases;
        let [release] = &releases[..] else {
            anyhow::bail!("a rollout is in progress");
        };
        for it in &release.services {
            assert!(it.desired <= it.max && it.desired >= it.min, "{it:#?}");
        }
        let found = release.services.iter().find(|it| it.name == name);
        let found = found.context("no such service")?;
        ensure!(
            found.ready == found.desired && is_wanted(found.ready),
            "{found:#?}"
        );
        Ok(())
    })
    .await
}

#[test]
#[ignore = "long"]
fn gunicorn_and_celery_follow_their_load_through_a_deploy_and_an_election() -> Result<()> {
    // These need the network, which `isolated` cuts off.
    let interpreter = tokio::runtime::Runtime::new()?.block_on(PACKAGES.python())?;
    let packages = python::packages(&interpreter)?;
    if images::check_machine().is_ok() {
        images::base_image("redis")?;
        images::base_image("postgres")?;
    }
    isolated("python", async {
        let cluster = Cluster::start(3).await?;
        let registry = Registry::start_mirror(&cluster, "python").await?;
        registry.add_base("redis:7.2")?;
        registry.add_base("postgres:15")?;
        let app = Project::create(&cluster, "shop").await?;
        python::copy_without_bytecode(&packages, &app.dir.join("lib"))?;
        app.write("fleet.yml", MANIFEST)?;
        app.write("app.py", APP)?;
        let dockerfile = "FROM python\nWORKDIR /app\nENV PYTHONPATH=/app/lib\nCOPY . .\n";
        app.write("Dockerfile", dockerfile)?;
        app.cli.line("env autoscaling cooldown prod 30").await?;
        app.deploy().await?;
        let api = cluster.api((cluster.leader().await? + 1) % 3)?;
        let load = Load {
            host: app.host("web"),
            path: "/wait".to_owned(),
            ingresses: cluster.ingresses(),
            rate: 5,
        }
        .start();
        wait_for(&api, "report", |count| count == 2).await?;
        wait_for(&api, "worker", |count| count == 0).await?;
        load.wait_for_requests_within(150, DEADLINE).await?;

        load.change_rate(60);
        wait_for(&api, "web", |count| count >= 4).await?;
        load.wait_for_requests_within(1_500, DEADLINE).await?;
        load.change_rate(5);
        app.get("web", "/queue").await?;
        wait_for(&api, "worker", |count| count == 3).await?;

        app.cli.line("env set VERSION=2").await?;
        app.cli.line("releases promote --no-wait").await?;
        let leader = &cluster.nodes[cluster.leader().await?];
        leader.process(Role::Control)?.kill()?;
        app.cli.line("apps wait").await?;
        wait_for(&api, "worker", |count| count == 0).await?;
        ensure!(app.get("web", "/done").await? == "60 done");
        wait_for(&api, "web", |count| count == 2).await?;
        load.stop_without_failures().await?;
        cluster.end()
    })
}
