//! Asks the CA when each certificate should be renewed (RFC 9773), and commits the suggested time
//! window if it has changed.
//!
//! The schedule of these queries is in the leader's memory, so an unchanged window costs no log
//! entry. A new leader queries at once.

use std::{collections::BTreeMap, time::Duration};

use fleet_model::{
    Time,
    command::AcmeChange,
    traffic::certificate::acme::renewal_info::{RenewalWindow, query_interval},
    traffic::certificate::{Certificate, acme::AcmeState},
};
use instant_acme::{CertificateIdentifier, Error};
use serde::Deserialize;
use tokio::time::{Instant, sleep_until};

use super::{
    AcmeClient,
    account::http_client,
    error::AcmeError,
    http::{Http, RetryAfter},
};

#[derive(Clone, Copy)]
struct Schedule {
    next: Instant,
    /// The number of consecutive temporary errors.
    failures: u32,
}

#[derive(Deserialize)]
struct Directory {
    #[serde(rename = "renewalInfo")]
    renewal_info: Option<String>,
}

#[derive(Deserialize)]
struct RenewalInfo {
    #[serde(rename = "suggestedWindow")]
    window: SuggestedWindow,
    #[serde(rename = "explanationURL")]
    explanation: Option<String>,
}

#[derive(Deserialize)]
struct SuggestedWindow {
    start: String,
    end: String,
}

impl SuggestedWindow {
    fn parse(&self) -> Option<RenewalWindow> {
        let time = |text: &str| {
            let millis = text.parse::<jiff::Timestamp>().ok()?.as_millisecond();
            Some(Time(u64::try_from(millis).unwrap_or_default()))
        };
        let (start, end) = (time(&self.start)?, time(&self.end)?);
        (start < end).then_some(RenewalWindow { start, end })
    }
}

/// Returns the identifier of a certificate at the ACME server that issued it.
pub(super) fn identifier(certificate: &Certificate) -> Option<CertificateIdentifier<'static>> {
    identifier_of(certificate.issued_by_acme()?.chain.first()?)
}

fn identifier_of(der: &[u8]) -> Option<CertificateIdentifier<'static>> {
    let (key, serial) = fleet_trust::authority_key_and_serial(der)?;
    Some(CertificateIdentifier::new(key.into(), serial.into()))
}

impl AcmeClient {
    /// Queries one certificate at a time. Returns only when the process stops.
    pub(super) async fn query_renewal_info(&self) {
        let mut states = self.context.state.clone();
        // Keyed by name and `route_version`, which changes with each renewal, so that a renewed
        // certificate is queried at once.
        let mut schedules = BTreeMap::new();
        loop {
            let state = states.borrow_and_update().clone();
            let immediately = Schedule {
                next: Instant::now(),
                failures: 0,
            };
            let keys = state.needs_renewal_info(self.context.now());
            let keys =
                keys.map(|(certificate, _)| (certificate.name.clone(), certificate.route_version));
            schedules = keys
                .map(|key| (key.clone(), schedules.remove(&key).unwrap_or(immediately)))
                .collect();
            match schedules
                .iter_mut()
                .min_by_key(|(_, schedule)| schedule.next)
            {
                Some(((name, _), schedule)) if schedule.next <= immediately.next => {
                    if let Some((certificate, managed)) =
                        state.acme_certificates().find(|(c, _)| c.name == *name)
                    {
                        *schedule = self.query(certificate, managed, schedule.failures).await;
                    }
                }
                earliest => {
                    let next = earliest.map(|(_, schedule)| schedule.next);
                    tokio::select! {
                        changed = states.changed() => if changed.is_err() { return },
                        () = sleep_until(next.unwrap_or(immediately.next)), if next.is_some() => {}
                    }
                }
            }
        }
    }

    async fn query(
        &self,
        certificate: &Certificate,
        managed: &AcmeState,
        failures: u32,
    ) -> Schedule {
        let retry_after = RetryAfter::default();
        let updated = self.update_window(certificate, managed, &retry_after).await;
        if let Err(AcmeError::Local(problem) | AcmeError::Order { problem, .. }) = &updated {
            let certificate = &*certificate.name;
            tracing::warn!(
                certificate,
                problem,
                "failed querying ACME renewal information"
            );
        }
        let failures = match updated {
            Err(
                AcmeError::Local(_)
                | AcmeError::Order {
                    temporary: true, ..
                },
            ) => failures + 1,
            _ => 0,
        };
        let interval = query_interval(failures, retry_after.remaining());
        let next = Instant::now() + Duration::from_millis(interval.0);
        Schedule { next, failures }
    }

    async fn update_window(
        &self,
        certificate: &Certificate,
        managed: &AcmeState,
        retry_after: &RetryAfter,
    ) -> Result<(), AcmeError> {
        let Some(id) = identifier(certificate) else {
            return Ok(());
        };
        let http = http_client(&self.stored_account(managed)?, retry_after)?;
        let fetched = fetch(&http, &managed.directory, &id).await;
        let Some(info) = fetched.map_err(|error| AcmeError::from_response(&error, None))? else {
            return Ok(());
        };
        let window = info.window.parse();
        let window =
            window.ok_or_else(|| AcmeError::order_failed("the suggested window is invalid"))?;
        if managed.renewal_window == Some(window) {
            return Ok(());
        }
        self.commit(AcmeChange::SetRenewalWindow {
            name: certificate.name.clone(),
            route_version: certificate.route_version,
            window,
            explanation: info.explanation.unwrap_or_default(),
        })
        .await
    }
}

/// Fetches the renewal information, or returns `None` if the server does not offer it. Unlike the
/// method of instant-acme, this needs no account.
async fn fetch(
    http: &Http,
    directory: &str,
    id: &CertificateIdentifier<'_>,
) -> Result<Option<RenewalInfo>, Error> {
    let Some(base) = http.get_json::<Directory>(directory).await?.renewal_info else {
        return Ok(None);
    };
    let url = format!("{}/{id}", base.trim_end_matches('/'));
    http.get_json(&url).await.map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 9773, appendix A.
    const EXAMPLE: &str = "-----BEGIN CERTIFICATE-----
MIIBQzCB66ADAgECAgUAh2VDITAKBggqhkjOPQQDAjAVMRMwEQYDVQQDEwpFeGFt
cGxlIENBMCIYDzAwMDEwMTAxMDAwMDAwWhgPMDAwMTAxMDEwMDAwMDBaMBYxFDAS
BgNVBAMTC2V4YW1wbGUuY29tMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEeBZu
7cbpAYNXZLbbh8rNIzuOoqOOtmxA1v7cRm//AwyMwWxyHz4zfwmBhcSrf47NUAFf
qzLQ2PPQxdTXREYEnKMjMCEwHwYDVR0jBBgwFoAUaYhba4dGQEHhs3uEe6CuLN4B
yNQwCgYIKoZIzj0EAwIDRwAwRAIge09+S5TZAlw5tgtiVvuERV6cT4mfutXIlwTb
+FYN/8oCIClDsqBklhB9KAelFiYt9+6FDj3z4KGVelYM5MdsO3pK
-----END CERTIFICATE-----
";

    #[test]
    fn the_identifier_matches_the_example_of_the_rfc() {
        let mut der = fleet_trust::certificates_from_pem(EXAMPLE).unwrap()[0].to_vec();
        // The example is valid in the year 1, and fleet stores no such certificate.
        while let Some(at) = der.windows(8).position(|it| it == b"00010101") {
            der[at] = b'3';
        }
        let der = &der[..];
        let id = identifier_of(der).unwrap().to_string();
        assert_eq!(id, "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE");
        assert!(identifier_of(&der[..der.len() - 1]).is_none());
    }

    #[test]
    fn a_window_must_end_after_its_start() {
        let parse = |end: &str| {
            let (start, end) = ("1970-01-01T01:00:01+01:00".to_owned(), end.to_owned());
            SuggestedWindow { start, end }.parse()
        };
        let (start, end) = (Time(1_000), Time(2_500));
        assert_eq!(
            parse("1970-01-01T00:00:02.5Z"),
            Some(RenewalWindow { start, end })
        );
        assert_eq!(parse("1970-01-01T00:00:01Z"), None);
        assert_eq!(parse("soon"), None);
    }
}
