//! Progress bars and spinners on standard error.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

const SPINNER_INTERVAL: Duration = Duration::from_millis(120);

/// Returns a bar for a transfer; `size` is `None` if the total is unknown.
pub(crate) fn progress_bar(size: Option<u64>) -> ProgressBar {
    let template = match size {
        Some(_) => "{prefix}{bar:30} {bytes}/{total_bytes} {eta}",
        None => "{bytes} {bytes_per_sec}",
    };
    with_template(size, template)
}

pub(crate) fn spinner(template: &str, prefix: Option<&str>) -> ProgressBar {
    let bar = with_template(None, template);
    if let Some(prefix) = prefix {
        bar.set_prefix(prefix.to_owned());
    }
    bar.enable_steady_tick(SPINNER_INTERVAL);
    bar
}

fn with_template(size: Option<u64>, template: &str) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(size, ProgressDrawTarget::stderr());
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar
}
