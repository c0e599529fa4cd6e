//! Pagination of lists.

use std::collections::BTreeMap;

use tonic::Status;

use crate::errors::invalid_field;

const DEFAULT_SIZE: usize = 500;
const MAX_SIZE: usize = 5_000;

/// Returns one page of `rows` and the token for the next: the last returned row's key, or empty if
/// no rows follow.
///
/// Keys must be unique and `rows` sorted by key. Pages then stay correct when rows are added or
/// removed between calls.
pub(super) fn paginate<T>(
    rows: impl Iterator<Item = (String, T)>,
    size: u32,
    token: &str,
) -> (Vec<T>, String) {
    let size = self::size(size, DEFAULT_SIZE, MAX_SIZE);
    let mut rows = rows.filter(|(key, _)| token.is_empty() || key.as_str() > token);
    let (mut page, mut last) = (Vec::new(), String::new());
    for (key, row) in rows.by_ref().take(size) {
        page.push(row);
        last = key;
    }
    let more = rows.next().is_some();
    (page, if more { last } else { String::new() })
}

/// Returns the page size for a request, in which 0 selects the default.
pub(super) fn size(requested: u32, default: usize, max: usize) -> usize {
    match requested as usize {
        0 => default,
        size => size.min(max),
    }
}

pub(super) fn sorted<T>(
    rows: impl IntoIterator<Item = (String, T)>,
) -> impl Iterator<Item = (String, T)> {
    rows.into_iter().collect::<BTreeMap<_, _>>().into_iter()
}

/// Returns a key that sorts like `number`.
pub(super) fn key(number: u64) -> String {
    format!("{number:020}")
}

/// Parses a token that was made by [`key`].
pub(super) fn number(token: &str) -> Result<Option<u64>, Status> {
    if token.is_empty() {
        return Ok(None);
    }
    let number = token.parse().map_err(|_| {
        invalid_field(
            "page_token",
            format!("{token:?} is not a valid page token"),
            "use the token of the previous page",
        )
    })?;
    Ok(Some(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_contain_every_row_once() {
        let rows = || (0..7_u64).map(|n| (key(n), n));
        let (mut token, mut seen) = (String::new(), Vec::new());
        loop {
            let (page, next) = paginate(rows(), 3, &token);
            seen.extend(page);
            if next.is_empty() {
                break;
            }
            token = next;
        }
        assert_eq!(seen, (0..7).collect::<Vec<_>>());
    }
}
