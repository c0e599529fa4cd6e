//! Image references, such as `postgres:16`.

use oci_spec::distribution::{ParseError, Reference};

const MAX_LENGTH: usize = 1024;

/// Text that is not an image reference.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:.100} is not a valid image reference: {reason}; \
     write [HOST/]NAME[:TAG][@sha256:DIGEST], for example postgres:16"
)]
pub struct ReferenceError {
    text: String,
    reason: String,
}

/// Checks the syntax of a reference. Does not contact a registry.
pub fn check_reference(text: &str) -> Result<(), ReferenceError> {
    let reason = if text.len() > MAX_LENGTH {
        format!("it is longer than {MAX_LENGTH} bytes")
    } else if text.contains("://") {
        "it must not start with a scheme".to_owned()
    } else if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        "it contains whitespace or a character that is not printable ASCII".to_owned()
    } else {
        match text.parse::<Reference>() {
            // Check for upper case here, because the parser accepts `Team/app`: `Team` has the
            // syntax of a host name.
            Ok(parsed) if !parsed.repository().contains(char::is_uppercase) => return Ok(()),
            Err(error) if text.to_lowercase().parse::<Reference>().is_err() => error.to_string(),
            _ => ParseError::NameContainsUppercase.to_string(),
        }
    };
    let text = format!("{text:?}");
    Err(ReferenceError { text, reason })
}
