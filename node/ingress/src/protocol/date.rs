//! The value of the `Date` header, formatted once per second.

use std::cell::RefCell;
use std::time::{SystemTime, UNIX_EPOCH};

/// A Unix time in seconds, and its HTTP date (RFC 9110, 5.6.7).
type CachedDate = (u64, String);

thread_local! {
    static LAST: RefCell<CachedDate> = const { RefCell::new((0, String::new())) };
}

/// Calls `use_date` with the current date.
pub(crate) fn now(use_date: impl FnOnce(&[u8])) {
    let now = SystemTime::now();
    let second = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    LAST.with_borrow_mut(|(cached_second, date)| {
        if *cached_second != second {
            (*cached_second, *date) = (second, httpdate::fmt_http_date(now));
        }
        use_date(date.as_bytes());
    });
}
