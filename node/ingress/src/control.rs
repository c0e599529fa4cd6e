//! The connection to the control plane, and the stored route table that is used without it.

pub(crate) mod addresses;
pub(crate) mod session;
pub(crate) mod table_store;

/// Formats an error and its causes on one line.
pub(crate) fn error_chain(error: &dyn std::error::Error) -> String {
    let errors = std::iter::successors(Some(error), |error| error.source());
    let messages: Vec<_> = errors.map(ToString::to_string).collect();
    messages.join(": ")
}
