//! The fields of a certificate that webpki does not expose.

use std::time::{SystemTime, UNIX_EPOCH};

use x509_cert::{
    certificate::{CertificateInner, Raw},
    der::{
        AnyRef, Decode as _,
        oid::{ObjectIdentifier, db::rfc4519},
    },
    ext::pkix::{AuthorityKeyIdentifier, name::DirectoryString},
    name::Name,
    time::Validity,
};

/// The default profile refuses long serial numbers, which private authorities issue.
type Certificate = CertificateInner<Raw>;

/// A name is empty if the certificate has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fields {
    pub(super) begins: SystemTime,
    pub(super) expires: SystemTime,
    pub(super) common_name: String,
    pub(super) organization: String,
    pub(super) issuer_name: String,
}

impl Fields {
    /// Returns `None` if the input is not a certificate of version 3, or has a date before 1970.
    pub(super) fn read(der: &[u8]) -> Option<Self> {
        // The extensions stay encoded, because x509-cert refuses an OID with a number over 32 bits.
        let parts = Vec::<AnyRef<'_>>::from_der(der).ok()?;
        let signed: Vec<AnyRef<'_>> = parts.first()?.decode_as().ok()?;
        let [_version, _serial, _algorithm, issuer, validity, subject] = *signed.first_chunk()?;
        let validity: Validity = validity.decode_as().ok()?;
        let (issuer, subject) = (issuer.decode_as().ok()?, subject.decode_as().ok()?);
        Some(Self {
            begins: UNIX_EPOCH + validity.not_before.to_unix_duration(),
            expires: UNIX_EPOCH + validity.not_after.to_unix_duration(),
            common_name: attribute(&subject, rfc4519::COMMON_NAME),
            organization: attribute(&subject, rfc4519::ORGANIZATION_NAME),
            issuer_name: attribute(&issuer, rfc4519::COMMON_NAME),
        })
    }
}

/// Returns the key identifier of the issuer and the serial number, without tags and lengths. They
/// identify a certificate to an ACME server (RFC 9773, 4.1). Returns `None` if the certificate has
/// no such key identifier.
#[must_use]
pub fn authority_key_and_serial(der: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let certificate = Certificate::from_der(der).ok()?;
    let it = certificate.tbs_certificate();
    let (_, authority) = it.get_extension::<AuthorityKeyIdentifier>().ok()??;
    let key = authority.key_identifier?.as_bytes().to_vec();
    Some((key, it.serial_number().as_bytes().to_vec()))
}

/// Returns the last, most specific value. It is for display, so undecodable characters are replaced.
fn attribute(name: &Name, kind: ObjectIdentifier) -> String {
    let found = name.iter().filter(|it| it.oid == kind).last();
    found.map_or_else(String::new, |it| {
        let lossy = |_| String::from_utf8_lossy(it.value.value()).into_owned();
        DirectoryString::try_from(&it.value).map_or_else(lossy, String::from)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::time::Duration;

    use rcgen::{CertificateParams, CustomExtension, DnType, DnValue, KeyPair, date_time_ymd};

    use super::*;

    fn read(change: impl FnOnce(&mut CertificateParams)) -> Option<Fields> {
        let mut params = CertificateParams::default();
        change(&mut params);
        Fields::read(
            params
                .self_signed(&KeyPair::generate().unwrap())
                .unwrap()
                .der(),
        )
    }

    #[test]
    fn both_forms_of_time_are_read_from_1970() {
        let dates = (date_time_ymd(2024, 2, 29), date_time_ymd(2050, 1, 1));
        let fields = read(|it| (it.not_before, it.not_after) = dates).unwrap();
        let expected =
            [1_709_164_800, 2_524_608_000].map(|it| UNIX_EPOCH + Duration::from_secs(it));
        assert_eq!([fields.begins, fields.expires], expected);
        assert_eq!(read(|it| it.not_before = date_time_ymd(1969, 12, 31)), None);
    }

    #[test]
    fn the_habits_of_private_authorities_are_accepted() {
        let fields = read(|it| {
            it.serial_number = Some(vec![0xff; 32].into());
            let oid = [2, 25, u64::MAX];
            it.custom_extensions = vec![CustomExtension::from_oid_content(&oid, vec![5, 0])];
            let name = &mut it.distinguished_name;
            name.push(
                DnType::CommonName,
                DnValue::Ia5String("*.shop.test".try_into().unwrap()),
            );
            name.push(
                DnType::OrganizationName,
                DnValue::BmpString("Bücher".try_into().unwrap()),
            );
        });
        let fields = fields.unwrap();
        assert_eq!(
            [fields.common_name, fields.organization],
            ["*.shop.test", "Bücher"]
        );
    }

    #[test]
    fn malformed_der_is_refused() {
        for bytes in [
            &[][..],
            &[0x30],
            &[0x30, 0x80],
            &[0x30, 0x84, 255, 255, 255, 255],
            &[0x30, 0x85],
        ] {
            assert_eq!(Fields::read(bytes), None);
        }
    }
}
