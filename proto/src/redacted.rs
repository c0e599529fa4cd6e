//! `Debug` for the messages that contain keys or passwords, so that logs never show these.
//! `build.rs` lists them.

include!(concat!(env!("OUT_DIR"), "/redacted.rs"));

#[cfg(test)]
mod tests {
    use crate::{
        internal::{ServedCertificate, TicketKey},
        v1::AddCertificateRequest,
    };

    #[test]
    fn no_key_is_printed() {
        let key = || prost::bytes::Bytes::from_static(b"SECRET");
        let served = ServedCertificate {
            name: "shop".to_owned(),
            key: key(),
            ..Default::default()
        };
        let added = AddCertificateRequest {
            private_key: key(),
            ..Default::default()
        };
        let ticket = TicketKey {
            id: 1,
            secret: key(),
        };
        let secret = format!("{:?}", key());
        assert!(
            secret.contains("SECRET"),
            "`Debug` must print bytes as text, or the check below proves nothing"
        );
        let shown = format!("{served:?} {added:?} {ticket:?}");
        assert!(
            shown.contains("shop") && !shown.contains("SECRET"),
            "{shown}"
        );
    }
}
