//! Whether a request that got no answer may be sent again.
//!
//! Repeating is safe in two cases only: no frontend has processed any of the request, or the
//! method promises that twice is as good as once and there is no body to send again. And it is
//! good only while it is rare: when everything fails, repeats would multiply the load on what is
//! left, hence the budget. Pure: facts in, verdict out.

/// Repeats of one request, with one route table.
const MAX_RETRIES: u32 = 2;

/// How an attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No connection, or the frontend refused the HTTP/2 stream. It has not processed the request.
    NotConnected,
    /// The connection ended after some of the request was sent and before the response began.
    ClosedEarly,
    /// The frontend's machine acknowledged nothing for a while: it, or the way to it, is gone.
    Unreachable,
    /// No response in time. It may still be at work: never repeated.
    TimedOut,
    /// The client did not send the rest of its request in time.
    ClientTimedOut,
    /// The response was not HTTP, or the client's body ended badly.
    Malformed,
}

/// What is known of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RetryFacts {
    pub(crate) failure: Failure,
    /// RFC 9110, 9.2.2: GET, HEAD, OPTIONS, TRACE, PUT, DELETE.
    pub(crate) idempotent: bool,
    pub(crate) has_body: bool,
}

/// Whether the request may be sent once more without harm.
pub(crate) fn is_safe(facts: RetryFacts) -> bool {
    match facts.failure {
        Failure::NotConnected => true,
        Failure::ClosedEarly | Failure::Unreachable => facts.idempotent && !facts.has_body,
        Failure::TimedOut | Failure::ClientTimedOut | Failure::Malformed => false,
    }
}

/// Whether one more repeat is not too many; the budget is asked after.
pub(crate) fn below_limit(retries: u32) -> bool {
    retries < MAX_RETRIES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_be_repeated() {
        use Failure::{
            ClientTimedOut, ClosedEarly, Malformed, NotConnected, TimedOut, Unreachable,
        };
        let table = [
            // failure, idempotent, has a body, may be repeated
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
