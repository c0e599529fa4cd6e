//! Waits for conditions with a deadline. This is the only module of the tests that sleeps.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

/// The polling interval. It is short compared with fleet's timers, and long enough to leave the CPU
/// to the daemons.
const POLL: Duration = Duration::from_millis(40);

/// The default deadline. It allows an operation of a few seconds to finish on a machine that also
/// runs a compiler.
pub const DEFAULT_DEADLINE: Duration = Duration::from_secs(60);

/// A delay of this length cannot come from scheduling, so it indicates that the whole machine was
/// paused.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(1);

/// Repeats `check` until it returns `Ok`, for at most `within`.
///
/// `Err` means "not yet". The last error becomes the cause of the timeout, so a failed test reports
/// both what it expected and what it observed.
pub async fn until_within<T>(
    what: &str,
    within: Duration,
    mut check: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let began = Instant::now();
    loop {
        match check().await {
            Ok(value) => return Ok(value),
            Err(last) if began.elapsed() >= within => {
                return Err(last.context(format!("waited {within:?} for {what}")));
            }
            Err(_) => tokio::time::sleep(POLL).await,
        }
    }
}

/// Like [`until_within`], with the default deadline.
pub async fn until<T>(what: &str, check: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    until_within(what, DEFAULT_DEADLINE, check).await
}

/// Like [`until`], for a boolean condition.
pub async fn until_true(what: &str, mut check: impl AsyncFnMut() -> bool) -> Result<()> {
    until(what, async || {
        if check().await {
            Ok(())
        } else {
            Err(anyhow!("the condition is false"))
        }
    })
    .await
}

/// Blocks the thread until `check` is true or `within` has passed. For teardown, which also runs
/// outside async code.
pub fn blocking(within: Duration, mut check: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    while !check() {
        if began.elapsed() >= within {
            return false;
        }
        std::thread::sleep(POLL);
    }
    true
}

/// Checks that `check` returns `Ok` during the whole of `span`, for things that must *not* happen.
pub async fn holds_for(
    what: &str,
    span: Duration,
    mut check: impl AsyncFnMut() -> Result<()>,
) -> Result<()> {
    let began = Instant::now();
    while began.elapsed() < span {
        if let Err(cause) = check().await {
            return Err(cause.context(format!("{what} held only for {:?}", began.elapsed())));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Repeats a failed attempt at most twice if the machine was paused during it. Timing guarantees
/// apply to a busy machine, but not to a paused one.
#[allow(clippy::print_stderr)] // the retry is part of the test's output
pub async fn retry_if_paused(mut attempt: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    for _ in 0..2 {
        let mut longest_pause = Duration::ZERO;
        let measure_pauses = async {
            let mut before = Instant::now();
            loop {
                tokio::time::sleep(POLL).await;
                longest_pause = longest_pause.max(before.elapsed());
                before = Instant::now();
            }
        };
        let result = tokio::select! {
            result = attempt() => result,
            () = measure_pauses => Ok(()),
        };
        match result {
            Err(error) if longest_pause > PAUSE_THRESHOLD => {
                eprintln!(
                    "retrying, because the machine was paused for {longest_pause:?}: {error:#}"
                );
            }
            result => return result,
        }
    }
    attempt().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_timeout_includes_the_last_error() {
        let mut attempts = 0;
        let outcome: Result<()> =
            until_within("the impossible", Duration::from_millis(1), async || {
                attempts += 1;
                Err(anyhow!("attempt {attempts} failed"))
            })
            .await;
        let text = format!("{:#}", outcome.expect_err("the condition is never true"));
        assert!(
            text.starts_with("waited 1ms for the impossible: attempt "),
            "{text}"
        );
    }
}
