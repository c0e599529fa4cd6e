//! The logs of the daemons, after a scenario.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, bail};

use super::Cluster;
use crate::images::entries;

impl Cluster {
    /// A daemon survives most panics, so a scenario could pass in spite of one.
    pub(super) fn ensure_no_panic(&self) -> Result<()> {
        for (name, path) in self.daemon_logs() {
            let bytes = fs::read(path).unwrap_or_default();
            if let Some((_, place)) = String::from_utf8_lossy(&bytes).split_once(" panicked at ") {
                bail!("{name} has panicked at {place:.400}");
            }
        }
        Ok(())
    }

    /// Copies the logs of the nodes below `FLEET_TEST_LOGS`, if that is set.
    pub(super) fn keep_logs(&self) {
        let Some(all) = std::env::var_os("FLEET_TEST_LOGS").map(PathBuf::from) else {
            return;
        };
        let target = all.join(std::env::var_os("NEXTEST_TEST_NAME").unwrap_or_default());
        drop(fs::create_dir_all(&target));
        for (name, path) in self.daemon_logs() {
            drop(fs::copy(path, target.join(format!("{name}.log"))));
        }
        for node in &self.nodes {
            let mut copy = Command::new("cp");
            copy.arg("-rT").arg(node.dir.join("logs/apps"));
            copy.arg(target.join(format!("{}-apps", node.name)));
            drop(copy.output());
        }
    }

    fn daemon_logs(&self) -> Vec<(String, PathBuf)> {
        let mut logs = Vec::new();
        for node in &self.nodes {
            let agent = self.path.join(format!("{}.log", node.name));
            logs.push((node.name.clone(), agent));
            for directory in entries(&node.dir.join("logs")) {
                let process = directory.file_name().unwrap_or_default().display();
                let name = format!("{}-{process}", node.name);
                logs.push((name, directory.join("current")));
            }
        }
        logs
    }
}
