//! Extracts certificates and keys from a PKCS #12 file (RFC 7292).
//!
//! The MAC is not verified. A wrong password is detected because the decrypted data has invalid
//! padding or is not valid BER, and the cluster checks that key, certificate and chain match.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _};
use der::asn1::{ContextSpecific, ObjectIdentifier, OctetString};
use der::oid::db::rfc5911::{ID_DATA, ID_ENCRYPTED_DATA};
use der::{Any, Decode as _, Encode as _};
use pkcs5::pbes2;
use pkcs12::CertBag;
use pkcs12::cms::content_info::ContentInfo;
use pkcs12::cms::encrypted_data::EncryptedData;
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use pkcs12::pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams};
use pkcs12::pfx::Pfx;
use pkcs12::safe_bag::{SafeBag, SafeContents};

use super::bundle::Bundle;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("the password is wrong")]
    Password,
    #[error("this kind of PKCS #12 file is not supported")]
    Unsupported,
}

impl From<der::Error> for Error {
    fn from(_: der::Error) -> Self {
        Self::Unsupported
    }
}

pub(super) fn open(archive: &Pfx, password: &str) -> Result<Bundle, Error> {
    let mut bundle = Bundle::default();
    for info in Vec::<ContentInfo>::from_ber(archive.auth_safe.content.value())? {
        let contents = match info.content_type {
            ID_DATA => OctetString::from_ber(&info.content.to_der()?)?
                .as_bytes()
                .to_vec(),
            ID_ENCRYPTED_DATA => {
                let data = EncryptedData::from_ber(&info.content.to_der()?)?.enc_content_info;
                let (algorithm, content) = (data.content_enc_alg, data.encrypted_content);
                let content = content.ok_or(Error::Unsupported)?;
                decrypt(algorithm.oid, algorithm.parameters, &content, password)?
            }
            _ => return Err(Error::Unsupported),
        };
        for bag in SafeContents::from_ber(&contents)? {
            add(&mut bundle, &bag, password)?;
        }
    }
    Ok(bundle)
}

fn add(bundle: &mut Bundle, bag: &SafeBag, password: &str) -> Result<(), Error> {
    let value = ContextSpecific::<Any>::from_ber(&bag.bag_value)?.value;
    match bag.bag_id {
        pkcs12::PKCS_12_CERT_BAG_OID => {
            bundle.add_der_certificate(value.decode_as::<CertBag>()?.cert_value.as_bytes());
        }
        pkcs12::PKCS_12_KEY_BAG_OID => bundle.add_der_key(&value.to_der()?),
        pkcs12::PKCS_12_PKCS8_KEY_BAG_OID => {
            let key: EncryptedPrivateKeyInfo = value.decode_as()?;
            let (algorithm, content) = (key.encryption_algorithm, key.encrypted_data);
            bundle.add_der_key(&decrypt(
                algorithm.oid,
                algorithm.parameters,
                &content,
                password,
            )?);
        }
        _ => {}
    }
    Ok(())
}

fn decrypt(
    algorithm: ObjectIdentifier,
    parameters: Option<Any>,
    content: &OctetString,
    password: &str,
) -> Result<Vec<u8>, Error> {
    let (parameters, content) = (parameters.ok_or(Error::Unsupported)?, content.as_bytes());
    let plain = match algorithm {
        pbes2::PBES2_OID => {
            let parameters: pbes2::Parameters = parameters.decode_as()?;
            let plain = parameters.decrypt(password, content).ok();
            plain.filter(|plain| is_ber(plain))
        }
        pkcs12::PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC => {
            decrypt_legacy::<des::TdesEde3>(&parameters.decode_as()?, 24, content, password)
        }
        pkcs12::PKCS_12_PBE_WITH_SHAAND128_BIT_RC2_CBC => {
            decrypt_legacy::<rc2::Rc2>(&parameters.decode_as()?, 16, content, password)
        }
        pkcs12::PKCS_12_PBEWITH_SHAAND40_BIT_RC2_CBC => {
            decrypt_legacy::<rc2::Rc2>(&parameters.decode_as()?, 5, content, password)
        }
        _ => return Err(Error::Unsupported),
    };
    plain.ok_or(Error::Password)
}

/// Decrypts with a scheme of RFC 7292, appendix C, as Windows and OpenSSL 1 use them.
fn decrypt_legacy<Cipher: BlockCipherDecrypt + KeyInit>(
    parameters: &Pkcs12PbeParams,
    key_bytes: usize,
    content: &[u8],
    password: &str,
) -> Option<Vec<u8>> {
    let attempt = |password: &[u8]| {
        let (salt, rounds) = (parameters.salt.as_bytes(), parameters.iterations);
        let derive = |kind, bytes| derive_key::<sha1::Sha1>(password, salt, kind, rounds, bytes);
        let key = derive(Pkcs12KeyType::EncryptionKey, key_bytes).ok()?;
        let iv = derive(Pkcs12KeyType::Iv, 8).ok()?;
        let cipher = cbc::Decryptor::<Cipher>::new_from_slices(&key, &iv).ok()?;
        let plain = cipher.decrypt_padded_vec::<Pkcs7>(content).ok();
        plain.filter(|plain| is_ber(plain))
    };
    let units = password.encode_utf16().chain([0]);
    let terminated: Vec<u8> = units.flat_map(u16::to_be_bytes).collect();
    // Some tools encode an empty password without the terminator.
    attempt(&terminated).or_else(|| password.is_empty().then(|| attempt(&[]))?)
}

/// Checks decrypted data. The padding alone is not enough: it is valid for one wrong password in
/// 256.
fn is_ber(bytes: &[u8]) -> bool {
    Any::from_ber(bytes).is_ok()
}
