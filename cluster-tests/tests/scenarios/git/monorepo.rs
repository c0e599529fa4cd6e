//! An app in a subdirectory is deployed by the pushes that change it, and by no others.

use anyhow::{Context as _, Error, Result, ensure};
use fleet_cluster_tests::ssh::SshClient;

use super::{push, start};

#[tokio::test(flavor = "multi_thread")]
async fn only_a_push_that_changes_the_app_deploys_it() -> Result<()> {
    if !SshClient::available() {
        return Ok(());
    }
    let (cluster, mut shop) = start(1).await?;
    let repository = &mut shop.repository;
    let cli = cluster.cli.in_dir(&repository.dir);
    let manifest = "services: {mailer: {command: [/bin/sleep, '600'], scale: 1}}";
    repository.write("apps/mail/fleet.yml", manifest)?;
    repository.commit("Add the mailer")?;
    cli.line("deploy --manifest apps/mail").await?;

    let ada = SshClient::add(&cluster, "ada", &[]).await?;
    let script = push(&ada, "shop@node0: main 2>&1");
    // The list itself also changes when a release is unloaded.
    let count_builds = async || {
        let list = cli.json(&["builds"]).await?;
        Ok::<_, Error>(list.as_array().context("no builds")?.len())
    };
    let mut change = async |paths: &[&str], is_deployed: bool| {
        let before = count_builds().await?;
        for path in paths {
            repository.write(path, &repository.commits.to_string())?;
            repository.commit(path)?;
        }
        let output = ada.ok(&script).await?;
        let has_build = count_builds().await? > before;
        ensure!(
            [
                has_build,
                output.contains("Deploying to prod"),
                !output.contains("Nothing to build for prod")
            ] == [is_deployed; 3],
            "{paths:?}: {output}"
        );
        Ok(())
    };
    change(&["apps/mail2/a"], false).await?;
    // The last commit of a push does not decide alone.
    change(&["apps/mail/a", "docs/a"], true).await?;
    cli.line("rollback").await?;
    change(&["docs/a"], false).await?;

    let inner = cluster.cli.in_dir(&repository.dir.join("apps/mail"));
    let built = inner.ok(&["build", "-a", "shop"]).await?;
    ensure!(built.stderr.contains("deployed from apps/mail/"), "{built}");
    cluster.end()
}
