//! Works on all hosts at once, and shows what each is doing.

use std::time::Duration;

use futures::future::join_all;
use itertools::Itertools as _;

use super::remote::Remote;
use crate::failure::{Result, fail_if_any};
use crate::output::Console;

const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
const DONE: &str = "done";

/// Runs `work` for each host and its input, as one task. A failure does not interrupt the other
/// hosts. Prints nothing without hosts.
pub(super) async fn on_each<'a, Input, T, F: Future<Output = Result<T>>>(
    console: &mut Console,
    task: &str,
    hosts: impl IntoIterator<Item = (&'a mut Remote, Input)>,
    work: impl Fn(&'a mut Remote, Input) -> F,
) -> Result<Vec<T>> {
    let (mut activities, mut futures) = (Vec::new(), Vec::new());
    for (remote, input) in hosts {
        remote.report("working");
        let activity = remote.activity.clone();
        activities.push((remote.destination.clone(), activity.subscribe()));
        let future = work(remote, input);
        futures.push(async move {
            let result = future.await;
            activity.send_replace(if result.is_ok() { DONE } else { "failed" }.to_owned());
            result
        });
    }
    if futures.is_empty() {
        return Ok(Vec::new());
    }
    console.begin_task(task);
    let mut results = join_all(futures);
    let mut redraw = tokio::time::interval(REDRAW_INTERVAL);
    let results = loop {
        tokio::select! {
            results = &mut results => break all(results)?,
            _ = redraw.tick() => {}
        }
        let lines = activities.iter();
        let lines = Vec::from_iter(lines.map(|(host, it)| format!("  {host}: {}", *it.borrow())));
        console.task_details(&lines);
        let pending = lines.iter().find(|line| !line.ends_with(DONE));
        console.set_task_wait_reason(pending.map(|line| line.trim().to_owned()));
    };
    console.end_task("OK");
    Ok(results)
}

/// Returns all values, or one failure that lists the problems of all hosts.
pub(super) fn all<T>(results: impl IntoIterator<Item = Result<T>>) -> Result<Vec<T>> {
    let (values, problems): (Vec<_>, Vec<_>) = results.into_iter().partition_result();
    fail_if_any(&problems)?;
    Ok(values)
}
