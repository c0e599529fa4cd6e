//! Why a server cannot be queried, or cannot be part of a pair.

use std::io;

use tokio::time::error::Elapsed;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it does not respond")]
    Timeout(#[from] Elapsed),
    #[error("it waits for disk space")]
    NoSpace,
    #[error("{0}")]
    Server(String),
    #[error("a standby needs PostgreSQL 13 or newer")]
    TooOld,
    #[error("its response is not understood")]
    Protocol,
}

pub(super) fn unsafe_setting(name: &str, is_writable: bool) -> String {
    let place = if is_writable { "primary" } else { "standby" };
    format!("the setting {name} of its {place} lets commits be lost; reset it")
}
