//! The user name of an API call, which events and releases record. It is not verified, so it grants
//! no access.

use std::sync::Arc;

use http::HeaderMap;
use tokio::task::futures::TaskLocalFuture;

/// The user of clients that send no valid one, such as fleet 0.1.0.
const UNKNOWN: &str = "cli";

const MAX_BYTES: usize = 128;

tokio::task_local! {
    static USER: Arc<str>;
}

pub(crate) type Scoped<F> = TaskLocalFuture<Arc<str>, F>;

pub(crate) fn from_headers(headers: &HeaderMap) -> Arc<str> {
    let header = headers.get(fleet_proto::USER_METADATA);
    let header = header.and_then(|value| value.to_str().ok());
    // The `@` keeps users apart from the cluster's own actors, such as `fleet`.
    let valid = |user: &&str| {
        user.len() <= MAX_BYTES && user.contains('@') && user.bytes().all(|b| b.is_ascii_graphic())
    };
    header.filter(valid).unwrap_or(UNKNOWN).into()
}

/// Makes `user` the result of [`actor`] during `call`.
pub(crate) fn scope<F: Future>(user: Arc<str>, call: F) -> Scoped<F> {
    USER.scope(user, call)
}

/// Returns the user of the current call. Call it in the handler, because response streams and
/// spawned tasks have no user.
pub(crate) fn actor() -> Arc<str> {
    USER.try_with(Arc::clone).unwrap_or_else(|_| UNKNOWN.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_short_user_at_host_is_accepted() {
        let long = format!("{}@b", "a".repeat(MAX_BYTES));
        for (header, expected) in [
            ("deploy@ci-1", "deploy@ci-1"),
            ("fleet", UNKNOWN),
            ("a\t@b", UNKNOWN),
            (&long, UNKNOWN),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(fleet_proto::USER_METADATA, header.parse().unwrap());
            assert_eq!(&*from_headers(&headers), expected);
        }
    }
}
