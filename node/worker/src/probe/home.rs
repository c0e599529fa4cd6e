//! Requests the home page of a frontend whose health check passes, as a visitor would.

use std::time::Duration;

use fleet_model::process::assignment::{HealthCheck, HomePage};
use http::{Request, Uri, header::LOCATION};
use tokio::time::{Instant, timeout};

use super::{get, open};

const MAX_REDIRECTS: usize = 3;
/// A status that is only reported delays a start by at most this.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The first requests of a good release can fail, while it connects to its database.
const ERRORS_TOLERATED_FOR: Duration = Duration::from_secs(10);
/// Half of a rollout's deadline, which a long `health.grace` does not extend.
const MAX_WAIT: Duration = Duration::from_secs(300);

/// Follows redirects within the site. Returns `None` without a response, because the manifest does
/// not promise that `/` is HTTP, or fast.
pub(crate) async fn home_status(check: &HealthCheck, address: &str, host: &str) -> Option<u16> {
    let (host, mut status) = (if host.is_empty() { address } else { host }, None);
    let follow = async {
        let mut path = "/".to_owned();
        for _ in 0..=MAX_REDIRECTS {
            // Many apps would otherwise only redirect to HTTPS.
            let request = Request::get(&path).header("x-forwarded-proto", "https");
            let response = get(open(check, address).await.ok()?, host, request)
                .await
                .ok()?;
            status = Some(response.status.as_u16());
            let location = response
                .headers
                .get(LOCATION)
                .filter(|_| response.status.is_redirection());
            let target = Uri::try_from(location?.as_bytes()).ok()?;
            let is_own = target
                .host()
                .is_none_or(|it| Some(it) == host.split(':').next());
            path = target.path_and_query().filter(|_| is_own)?.to_string();
        }
        Some(())
    };
    let _ = timeout(check.timeout, follow).await;
    status
}

/// Returns how much longer a start of this `age` waits for a response. Servers such as gunicorn
/// accept connections before they have loaded the app, which can still crash. The wait ends well
/// before the deadline, so that a slow page does not fail the start.
fn remaining_wait(check: &HealthCheck, age: Duration) -> Duration {
    match check.home_page {
        Some(HomePage::Required | HomePage::Awaited) => {
            MAX_WAIT.min(check.start_deadline / 2).saturating_sub(age)
        }
        _ => Duration::ZERO,
    }
}

/// What is known about the home page of one frontend.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Home {
    pub(crate) status: Option<u16>,
    /// The health checks since the end of the start, or since an upgrade has asked for the page.
    checks: u32,
    /// Set while a start waits for the end of a server error.
    pub(crate) failing_since: Option<Instant>,
}

impl Home {
    pub(crate) fn count_check(&mut self, check: &HealthCheck) {
        self.checks = self.checks.saturating_add(check.home_page.is_some().into());
    }

    /// Returns the timeout of a request, if one is due. A page that fails is requested ever more
    /// rarely, and a page that works never again. Only a frontend that is starting has an `age`.
    pub(crate) fn due(&self, check: &HealthCheck, age: Option<Duration>) -> Option<Duration> {
        let is_open = self.status.is_none_or(|it| it >= 500) && self.checks.is_power_of_two();
        let is_unknown = check.home_page.is_some_and(|it| it != HomePage::Awaited);
        let is_due = match age {
            Some(_) => is_unknown || check.awaits_app,
            None => is_unknown && is_open,
        };
        let timeout = if check.awaits_app || check.home_page == Some(HomePage::Required) {
            check
                .timeout
                .max(age.map_or(Duration::ZERO, |it| remaining_wait(check, it)))
        } else {
            REPORT_TIMEOUT
        };
        is_due.then_some(timeout)
    }

    /// Decides whether a starting frontend with this status is ready.
    pub(crate) fn judge(
        &mut self,
        status: Option<u16>,
        check: &HealthCheck,
        age: Duration,
        now: Instant,
    ) -> Result<(), String> {
        let Some(status) = status else {
            return match remaining_wait(check, age) {
                Duration::ZERO => Ok(()),
                _ => Err("it does not answer GET / yet".to_owned()),
            };
        };
        let since = self.failing_since.take();
        match status {
            // A proxy in the frontend, such as Thruster or nginx, cannot reach the app yet.
            502 | 503 if check.awaits_app => Err(format!(
                "it answers GET / with status {status}; if that is intended, set `health` to another path"
            )),
            // Beside a passing check, 503 is a maintenance page.
            500..=502 | 504.. if check.home_page == Some(HomePage::Required) => {
                self.failing_since = since.or(Some(now));
                Err(format!(
                    "it answers GET / with status {status}, unlike the previous release; if that is \
                     intended, turn off the guard period with fleet env guard"
                ))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn has_failed(&self, now: Instant) -> bool {
        self.failing_since
            .is_some_and(|it| now - it >= ERRORS_TOLERATED_FOR)
    }
}
