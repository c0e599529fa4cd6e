//! Who makes a call.

use std::{net::IpAddr, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD_NO_PAD};
use fleet_model::team::Credential;
use fleet_wire::Wire;
use http::{HeaderMap, HeaderValue};

/// The metadata in which a control node names the caller of a call that it forwards.
const FORWARDED_METADATA: &str = "fleet-caller-bin";
/// The label of clients that send no valid one.
const UNKNOWN: &str = "cli";
const MAX_LABEL_BYTES: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub(crate) struct Caller {
    #[wire(1)]
    pub(crate) credential: Credential,
    #[wire(2)]
    pub(crate) address: String,
    /// What events and releases show if the credential belongs to no user. It is not verified.
    #[wire(3)]
    pub(crate) label: Arc<str>,
}

impl Caller {
    pub(crate) fn new(credential: Credential, address: IpAddr, headers: &HeaderMap) -> Self {
        let label = headers
            .get(fleet_proto::USER_METADATA)
            .and_then(|value| value.to_str().ok());
        // The `@` keeps labels apart from the cluster's own actors, such as `fleet`.
        let is_valid = |label: &&str| {
            label.len() <= MAX_LABEL_BYTES
                && label.contains('@')
                && label.bytes().all(|b| b.is_ascii_graphic())
        };
        Self {
            credential,
            address: address.to_canonical().to_string(),
            label: label.filter(is_valid).unwrap_or(UNKNOWN).into(),
        }
    }

    /// A value that cannot be decoded gives an anonymous caller.
    pub(super) fn forwarded(headers: &HeaderMap, address: IpAddr) -> Option<Self> {
        let bytes = BASE64_STANDARD_NO_PAD
            .decode(headers.get(FORWARDED_METADATA)?)
            .unwrap_or_default();
        Some(
            Self::decode(&bytes)
                .unwrap_or_else(|_| Self::new(Credential::Anonymous, address, headers)),
        )
    }

    pub(crate) fn forward_in(&self, headers: &mut HeaderMap) {
        let value = BASE64_STANDARD_NO_PAD.encode(self.encode()).parse();
        headers.insert(
            FORWARDED_METADATA,
            value.unwrap_or(HeaderValue::from_static("")),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_cannot_imitate_the_cluster_or_forge_a_line() {
        let long = "a@".repeat(MAX_LABEL_BYTES);
        for (sent, shown) in [
            ("ada@laptop", "ada@laptop"),
            ("fleet", UNKNOWN),
            ("a@b\tc", UNKNOWN),
            (&long, UNKNOWN),
        ] {
            let name = http::HeaderName::from_static(fleet_proto::USER_METADATA);
            let headers = HeaderMap::from_iter(sent.parse().map(|value| (name, value)));
            let caller = Caller::new(Credential::Anonymous, [127, 0, 0, 1].into(), &headers);
            assert_eq!(&*caller.label, shown);
        }
    }
}
