//! The cost of authentication and authorization, for a large team.

use std::time::Instant;

use anyhow::Result;
use fleet_proto::v1::{
    self, apps_client::AppsClient, grants_client::GrantsClient, users_client::UsersClient,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::api::{Api, Credentials};
use crate::app::{self, Shop};
use crate::cluster::Cluster;
use crate::commits_bench::{medians, random_id, run, set_limits, warm_up};
use crate::process::{Process, Role};

const USERS: usize = 1_000;
const GRANTS_PER_USER: usize = 5;
const APPS: usize = 300;
const ROUNDS: usize = 9;

/// The baseline is a cluster without users, which gets the same apps and the operator token.
pub async fn measure(mut print: impl FnMut(&str)) -> Result<()> {
    let clusters = [Cluster::start(3).await?, Cluster::start(3).await?];
    for cluster in &clusters {
        add_apps(cluster).await?;
    }
    let token = add_team(&clusters[1]).await?;
    let mut sides = Vec::new();
    for (cluster, token) in clusters
        .iter()
        .zip([&clusters[0].credentials.operator_token, &token])
    {
        let credentials = Credentials {
            operator_token: token.clone(),
            ..cluster.credentials.clone()
        };
        let api = Api::new(cluster.nodes[cluster.leader().await?].api(), &credentials)?;
        let controls: Vec<Process> = cluster
            .nodes
            .iter()
            .map(|node| node.process(Role::Control))
            .collect::<Result<_>>()?;
        warm_up(&controls, &api).await?;
        sides.push((api, controls));
    }
    print("calls   baseline us   with users us   ratio");
    for calls in [1, 16, 256] {
        let mut results = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            for ((api, controls), runs) in sides.iter().zip(&mut results) {
                runs.push(run(controls, calls, || set_limits(api)).await?);
            }
        }
        let [before, after] = results.map(|runs| medians(&runs).0);
        print(&format!(
            "{calls:<5} {before:>13.0} {after:>15.0} {:>7.2}",
            after / before
        ));
    }
    let (admin, member) = (
        &clusters[1].cli,
        &clusters[1].cli.with_env("FLEET_TOKEN", &token),
    );
    for (who, cli, lists) in [
        (
            "admin",
            admin,
            &["apps", "status", "user", "access", "audit"][..],
        ),
        ("member", member, &["apps", "status", "events", "access"]),
    ] {
        for list in lists {
            let began = Instant::now();
            cli.ok(&[list]).await?;
            print(&format!(
                "fleet {list} as {who}: {} ms",
                began.elapsed().as_millis()
            ));
        }
    }
    clusters.into_iter().try_for_each(Cluster::end)
}

async fn add_apps(cluster: &Cluster) -> Result<()> {
    Shop::deploy(cluster, "one").await?;
    let mut apps = AppsClient::new(cluster.api(0)?.channel());
    for number in 0..APPS {
        apps.create(v1::CreateAppRequest {
            request_id: random_id(),
            name: format!("app{number}"),
        })
        .await?;
    }
    Ok(())
}

/// Returns the token of one member.
async fn add_team(cluster: &Cluster) -> Result<String> {
    let api = cluster.api(0)?;
    let add = async |number: usize| {
        let name = format!("user{number}");
        let request = v1::AddUserRequest {
            request_id: random_id(),
            name: name.clone(),
            ..Default::default()
        };
        match number {
            0 => UsersClient::new(api.channel()).add_robot(request).await?,
            _ => UsersClient::new(api.channel()).invite(request).await?,
        };
        for grant in 0..GRANTS_PER_USER {
            let scope = format!("app{}", (number * GRANTS_PER_USER + grant) % APPS);
            let request = v1::SetGrantRequest {
                request_id: random_id(),
                subject: name.clone(),
                role: "developer".to_owned(),
                scope,
            };
            GrantsClient::new(api.channel()).set(request).await?;
        }
        anyhow::Ok(())
    };
    stream::iter(0..USERS)
        .map(&add)
        .buffer_unordered(16)
        .try_collect::<()>()
        .await?;
    cluster
        .cli
        .line(&format!("access grant user0 deployer {}/prod", app::APP))
        .await?;
    cluster.cli.line("token create bench --user user0").await
}
