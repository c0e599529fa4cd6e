//! File descriptors of this process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Takes as many as it may have: every connection needs one, and what a shell or systemd gives to begin with is
/// often a thousand.
pub fn take_all() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let all = Rlimit {
        current: maximum,
        maximum,
    };
    if let Err(error) = setrlimit(Resource::Nofile, all) {
        tracing::warn!(%error, ?maximum, "could not take all descriptors there are");
    }
}
