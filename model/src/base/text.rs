//! Shortens the lists in messages.

use std::fmt::Display;

/// Joins the first `limit` items with commas, and counts the others.
pub(crate) fn list(items: impl IntoIterator<Item: Display>, limit: usize) -> String {
    let mut items = items.into_iter();
    let first = items.by_ref().take(limit).map(|item| item.to_string());
    let first = Vec::from_iter(first).join(", ");
    match items.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// Adds to a sentence how many others it stands for.
pub(crate) fn and_more(first: &str, others: usize) -> String {
    match others {
        0 => first.to_owned(),
        _ => format!("{first} (and {others} more)"),
    }
}
