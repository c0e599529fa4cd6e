//! Summarises a promotion in a few lines: the releases, the services, the guard period and the URL.
//! During the guard period, a failure of the new release causes an automatic rollback.

use fleet_proto::v1::{
    ProgressLine, ProgressOutcome, RolloutProgress, ServiceProgress, WaitTarget,
};

use crate::failure::Result;
use crate::output::Console;
use crate::view::BalancerList;

/// The maximum number of lines about services. It keeps the output of `fleet deploy`, which has
/// seven other lines, within ten lines.
const MAX_SERVICE_LINES: usize = 3;
/// The maximum number of URLs or variables in one line.
const MAX_NAMES: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    NotStarted,
    Rolling,
    /// The guard period.
    Checking,
    RollingBack,
}

pub(super) struct Summary {
    /// `APP/ENVIRONMENT`. `fleet apps wait` can leave both to the cluster.
    target_name: String,
    phase: Phase,
    /// The last progress from the cluster. Until one arrives, only the release id is set.
    rollout: RolloutProgress,
}

impl Summary {
    pub(super) fn new(target: &WaitTarget) -> Self {
        Self {
            target_name: match (&*target.app, &*target.environment) {
                ("", "") => "the default environment".to_owned(),
                (name, "") | ("", name) => name.to_owned(),
                (app, environment) => format!("{app}/{environment}"),
            },
            phase: Phase::NotStarted,
            rollout: RolloutProgress {
                release: target.release.clone(),
                ..RolloutProgress::default()
            },
        }
    }

    pub(super) fn show(&mut self, console: &mut Console, line: &ProgressLine) -> Result {
        // A line with a `source` reports a single event of the rollout, which the summary omits.
        if !line.source.is_empty() || console.is_json() {
            return Ok(());
        }
        let shown = self.rollout.canary_results.len();
        if let Some(rollout) = &line.rollout {
            self.rollout.clone_from(rollout);
        }
        if self.phase == Phase::NotStarted {
            console.begin_task(&self.title());
            self.phase = Phase::Rolling;
        }
        if let Some(results @ [_, ..]) = self.rollout.canary_results.get(shown..) {
            console.end_task("OK");
            results
                .iter()
                .try_for_each(|it| console.line(&format!("  {it}")))?;
            console.begin_task("Raising its share");
        }
        // The cluster calls the guard period "watching" and a rollback "going back". `outgoing` is
        // the release that is being replaced.
        match (self.phase, line.phase.as_str()) {
            _ if line.r#final => return self.end(console, line.outcome()),
            (Phase::Rolling, "watching") if self.rollout.guard_ms > 0 => {
                self.end_rolling(console)?;
                let seconds = self.rollout.guard_ms / 1000;
                console.begin_task(&format!("Checking the new release for {seconds} s"));
                self.phase = Phase::Checking;
            }
            (Phase::Rolling | Phase::Checking, "going back")
                if !self.rollout.outgoing.is_empty() =>
            {
                console.end_task("failed");
                console.begin_task(&format!("Rolling back to {}", self.rollout.outgoing));
                self.phase = Phase::RollingBack;
            }
            _ => {}
        }
        // Show only the last pending condition. It is the most specific, and the earlier ones
        // repeat the counts.
        let reason = line.waiting_for.last().filter(|_| line.phase != "watching");
        let mut details = match self.phase {
            Phase::Rolling => services(&self.rollout.services),
            _ => Vec::new(),
        };
        details.extend(reason.map(|reason| format!("  {reason}")));
        console.task_details(&details);
        console.set_task_wait_reason(reason.cloned());
        Ok(())
    }

    fn title(&self) -> String {
        let rollout = &self.rollout;
        let mut title = format!("Promoting {} in {}", rollout.release, self.target_name);
        if !rollout.outgoing.is_empty() {
            title += &format!(", replacing {}", rollout.outgoing);
        }
        if !rollout.changed_variables.is_empty() {
            title += &format!(
                ", changing {}",
                join_truncated(&rollout.changed_variables, ", ")
            );
        }
        title
    }

    fn end_rolling(&self, console: &mut Console) -> Result {
        console.end_task("OK");
        let lines = services(&self.rollout.services);
        lines.iter().try_for_each(|line| console.line(line))
    }

    fn end(&self, console: &mut Console, outcome: ProgressOutcome) -> Result {
        match (outcome, self.phase) {
            (ProgressOutcome::Ok, Phase::Rolling) => self.end_rolling(console)?,
            (ProgressOutcome::Ok, _) | (_, Phase::RollingBack) => console.end_task("OK"),
            _ => console.end_task("failed"),
        }
        let urls = self
            .rollout
            .services
            .iter()
            .map(|service| service.url.clone());
        let urls: Vec<_> = urls.filter(|url| !url.is_empty()).collect();
        if outcome == ProgressOutcome::Ok && !urls.is_empty() {
            console.line(&format!("URL: {}", join_truncated(&urls, " ")))?;
        }
        let endpoints = BalancerList::new(&self.rollout.balancers).endpoints();
        if outcome == ProgressOutcome::Ok && !endpoints.is_empty() {
            console.line(&format!("Balancers: {}", join_truncated(&endpoints, " ")))?;
        }
        Ok(())
    }
}

/// Returns one line for each service. If there are too many, the last line sums up the rest.
fn services(all: &[ServiceProgress]) -> Vec<String> {
    let line = |name: &str, services: &[ServiceProgress]| {
        let healthy: u32 = services.iter().map(|s| s.healthy.min(s.desired)).sum();
        let desired: u32 = services.iter().map(|s| s.desired).sum();
        let home = match services {
            [it] if it.home_status > 0 => format!(", GET / answers {}", it.home_status),
            _ => String::new(),
        };
        format!("  {name}: {healthy} of {desired} healthy{home}")
    };
    let (named, rest) = match all.len() > MAX_SERVICE_LINES {
        true => all.split_at(MAX_SERVICE_LINES - 1),
        false => (all, &[][..]),
    };
    let named = named
        .chunks(1)
        .map(|service| line(&service[0].name, service));
    let rest = (!rest.is_empty()).then(|| line(&format!("{} more services", rest.len()), rest));
    named.chain(rest).collect()
}

fn join_truncated(names: &[String], separator: &str) -> String {
    match names.split_at_checked(MAX_NAMES) {
        Some((first, rest)) if !rest.is_empty() => {
            format!("{} and {} more", first.join(separator), rest.len())
        }
        _ => names.join(separator),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_services_share_the_last_line() {
        let service = |name: &str| ServiceProgress {
            name: name.to_owned(),
            healthy: 1,
            desired: 2,
            ..ServiceProgress::default()
        };
        let all = ["a", "b", "c", "d", "e"].map(service);
        assert_eq!(services(&all[..3])[2], "  c: 1 of 2 healthy");
        assert_eq!(
            services(&all),
            [
                "  a: 1 of 2 healthy",
                "  b: 1 of 2 healthy",
                "  3 more services: 3 of 6 healthy"
            ]
        );
    }
}
