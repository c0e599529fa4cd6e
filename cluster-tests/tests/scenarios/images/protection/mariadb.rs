//! The usual operations on a MariaDB with a standby, under writes.

use anyhow::{Result, ensure};
use fleet_cluster_tests::images::DEADLINE;
use fleet_cluster_tests::wait;

use super::{Fault, Trial, numbers, with_trial};

/// As `mysqldump` writes it for a server with GTIDs. Without the log, only the primary would get it.
const DUMP: &str = "-- MySQL dump 10.13
SET @@SESSION.SQL_LOG_BIN= 0;
CREATE TABLE imported (f FLOAT);
INSERT INTO imported VALUES (1.2345678);
CREATE FUNCTION answer() RETURNS INT RETURN 42;
-- Dump completed
";

#[test]
#[ignore = "long"]
fn planned_work_loses_no_write() -> Result<()> {
    with_trial(&["mariadb"], async |trial| {
        let cli = &trial.app.cli;
        trial.feed("resources import mariadb", DUMP).await?;
        let before = trial.until_protected().await?;
        let after = trial.operate("resources switchover mariadb").await?;
        ensure!(after[0] == before["mariadb"][1], "{before:?}, {after:?}");
        trial.check_import("prod").await?;

        let [primary, _] = trial.operate("resources rotate mariadb").await?;
        cli.line(&format!("node drain {primary} --wait")).await?;
        let after = trial.operate(&format!("node undrain {primary}")).await?;
        ensure!(!after.contains(&primary), "{after:?}");

        trial
            .operate("env create copy --source-environment prod")
            .await?;
        trial.check_import("copy").await?;
        cli.line("env destroy copy --no-confirm --no-snapshot --wait")
            .await?;

        // A setting of its own replication gives it a mirror instead.
        let with_setting = "{type: mariadb, options: {settings: {skip_log_bin: 1}}}";
        trial
            .app
            .replace("fleet.yml", "{type: mariadb}", with_setting)?;
        trial.operate("deploy").await?;
        let shown = cli.json(&["cluster", "protect", "--dry-run"]).await?;
        ensure!(!shown["copies"].to_string().contains("standby"), "{shown}");
        trial.check_import("prod").await
    })
}

#[test]
#[ignore = "long"]
fn a_standby_whose_receiver_has_ended_connects_again() -> Result<()> {
    with_trial(&["mariadb"], async |trial| {
        let standby = trial.until_protected().await?["mariadb"][1].clone();
        let all = trial.app.cli.line("ps").await?;
        let row = all.lines().find(|it| it.ends_with("(standby)"));
        let id = row.and_then(|it| it.split(' ').next()).unwrap_or(&all);
        let stop = r#"eval "$FLEET_SCRIPT"; query 'STOP SLAVE IO_THREAD'"#;
        trial
            .app
            .cli
            .ok(&["exec", id, "--", "bash", "-c", stop])
            .await?;
        ensure!(trial.operate("status").await?[1] == standby);
        Ok(())
    })
}

#[test]
#[ignore = "long"]
fn a_standby_that_differs_is_copied_again() -> Result<()> {
    with_trial(&["mariadb"], async |trial| {
        let sql = "SET sql_log_bin = 0; CREATE TABLE hidden (n INT); SET sql_log_bin = 1; \
                   INSERT INTO hidden VALUES (4711);";
        trial.feed("resources console mariadb", sql).await?;
        wait::until_within("a new standby", DEADLINE, async || {
            let events = trial.app.cli.line("events").await?;
            ensure!(events.contains("cannot continue from its data"), "{events}");
            Ok(())
        })
        .await?;
        trial.until_protected().await?;
        trial.operate("resources switchover mariadb").await?;
        let rows = trial
            .feed("resources console mariadb", "SELECT n FROM hidden;")
            .await?;
        ensure!(rows.contains("4711"), "{rows}");
        Ok(())
    })
}

#[test]
#[ignore = "long"]
fn a_primary_that_is_cut_off_acknowledges_nothing_and_its_data_is_kept() -> Result<()> {
    with_trial(&["mariadb"], async |trial| {
        let places = trial.until_protected().await?;
        // These commits continue after the cut, when they no longer reach the standby.
        let sql = "CREATE TABLE late (n INT); SET GLOBAL event_scheduler = ON; \
                   CREATE EVENT tick ON SCHEDULE EVERY 1 SECOND DO INSERT INTO late VALUES (1);";
        trial.feed("resources console mariadb", sql).await?;
        Box::pin(trial.inject(Fault::Cut, &places["mariadb"][0], &places)).await?;
        trial.until_protected().await?;

        let id = trial.kept_id("mariadb").await?;
        let cli = &trial.app.cli;
        cli.retry(&["kept", "restore", &id, "--to", "rescue"])
            .await?;
        let count = async |environment| {
            let line = format!("resources console mariadb -e {environment}");
            let query = async || trial.feed(&line, "SELECT count(*) FROM late;").await;
            let rows = wait::until_within("the rows", DEADLINE, query).await?;
            anyhow::Ok(numbers(&rows).pop_first())
        };
        let (kept, current) = (count("rescue").await?, count("prod").await?);
        ensure!(
            kept > current,
            "{kept:?} rows are kept, and {current:?} in use"
        );
        Ok(())
    })
}

impl Trial {
    /// Runs a command, and returns the nodes of both copies once they are protected again.
    async fn operate(&self, line: &str) -> Result<[String; 2]> {
        self.app.cli.line(line).await?;
        self.writers.progress(10).await?;
        let places = self.until_protected().await?;
        let (_, missing) = self.writers.compare("mariadb").await?;
        ensure!(missing.is_empty(), "{line} has lost {missing:?}");
        Ok(places["mariadb"].clone())
    }

    async fn check_import(&self, environment: &str) -> Result<()> {
        let line = format!("resources console mariadb -e {environment}");
        let rows = self
            .feed(&line, "SELECT answer(), f FROM imported;")
            .await?;
        ensure!(rows.contains("42\t1.2345"), "{rows}");
        Ok(())
    }
}
