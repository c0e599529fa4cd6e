//! `fleet-attack ATTACK ADDRESS HOST` plays hostile clients for the tests of the ingress, until
//! standard input ends. `ATTACK` names an [`Attack`], `ADDRESS` is where the ingress listens, and
//! `HOST` is sent in the requests. It prints `established` when all its connections are open.

use std::io::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use fleet_cluster_tests::attack::Attack;
use fleet_cluster_tests::process;
use tokio::io::AsyncReadExt as _;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [attack, address, host] = arguments.as_slice() else {
        anyhow::bail!("fleet-attack ATTACK ADDRESS HOST");
    };
    let (attack, address) = (Attack::from_name(attack)?, address.parse()?);
    process::set_own_nice(attack.nice())?;
    process::raise_file_limit()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let result = runtime.block_on(run_until_eof(attack, address, host));
    // A normal shutdown would wait for the read of standard input, which may never end.
    runtime.shutdown_background();
    result
}

async fn run_until_eof(attack: Attack, address: SocketAddr, host: &str) -> Result<()> {
    let established = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&established);
    let report = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(10));
        while counter.load(Ordering::Relaxed) < attack.connections() {
            ticks.tick().await;
        }
        let mut out = std::io::stdout();
        writeln!(out, "established")?;
        out.flush()?;
        std::future::pending::<Result<()>>().await
    };
    tokio::select! {
        () = attack.run(address, host, established) => Ok(()),
        report = report => report,
        _ = async { tokio::io::stdin().read_to_end(&mut Vec::new()).await } => Ok(()),
    }
}
