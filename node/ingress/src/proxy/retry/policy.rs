//! Decides whether a failed request may be retried.
//!
//! A retry is safe in only two cases: no upstream has processed any part of the request, or the
//! method is idempotent and there is no body to send again.

/// The maximum number of retries of one request. A request that finds no working upstream may wait
/// for a new route table. After that wait, only its attempts that reached an upstream still count.
const MAX_RETRIES: u32 = 2;

/// How an attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No connection, or the upstream refused the HTTP/2 stream. It has not processed the request.
    NotConnected,
    /// The connection ended after some of the request was sent and before the response began.
    ClosedEarly,
    /// The upstream's machine stopped acknowledging packets.
    Unreachable,
    /// No response arrived in time. The upstream may still be processing the request, so it is
    /// never retried.
    TimedOut,
    /// The client did not send the rest of its request in time.
    ClientTimedOut,
    /// The response or the request body was invalid.
    Malformed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RetryFacts {
    pub(crate) failure: Failure,
    /// RFC 9110, 9.2.2: GET, HEAD, OPTIONS, TRACE, PUT, DELETE.
    pub(crate) idempotent: bool,
    pub(crate) has_body: bool,
}

/// Returns whether the request can be sent again without side effects.
pub(crate) fn is_safe(facts: RetryFacts) -> bool {
    match facts.failure {
        Failure::NotConnected => true,
        Failure::ClosedEarly | Failure::Unreachable => facts.idempotent && !facts.has_body,
        Failure::TimedOut | Failure::ClientTimedOut | Failure::Malformed => false,
    }
}

/// Returns whether a request with this many retries may have another. The caller also checks the
/// environment's retry budget, which limits retries to a share of its requests.
pub(crate) fn below_limit(retries: u32) -> bool {
    retries < MAX_RETRIES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_safe_requests_are_retried_and_at_most_twice() {
        use Failure::{
            ClientTimedOut, ClosedEarly, Malformed, NotConnected, TimedOut, Unreachable,
        };
        let table = [
            // Failure, idempotent, has a body, safe to retry.
            (NotConnected, true, false, true),
            (NotConnected, false, false, true),
            (NotConnected, false, true, true),
            (ClosedEarly, true, false, true),
            (ClosedEarly, true, true, false),
            (ClosedEarly, false, false, false),
            (Unreachable, true, false, true),
            (Unreachable, true, true, false),
            (Unreachable, false, false, false),
            (TimedOut, true, false, false),
            (ClientTimedOut, true, true, false),
            (Malformed, true, false, false),
        ];
        for (failure, idempotent, has_body, expected) in table {
            let facts = RetryFacts {
                failure,
                idempotent,
                has_body,
            };
            assert_eq!(is_safe(facts), expected, "{facts:?}");
        }
        assert!(below_limit(0) && below_limit(1) && !below_limit(2));
    }
}
