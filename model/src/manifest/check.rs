//! Validates paths, host names and networks in a manifest, so that no consumer misinterprets them.

use crate::{
    ids::{AppName, EnvironmentName},
    network::{Network, NetworkError},
};

/// The rule that a value violates, such as `must begin with one /`. An error message puts it
/// after the key.
pub type Requirement = &'static str;

/// Checks that a path cannot refer to another host or end the request line. It may have at most
/// 1024 bytes, which the message does not mention.
pub fn health_path(path: &str) -> Result<(), Requirement> {
    let has_valid_bytes = path
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && byte != b'#' && byte != b'\\');
    if !path.starts_with('/') || path.starts_with("//") || !has_valid_bytes || path.len() > 1024 {
        return Err("must begin with one / and hold no blanks, #, \\ or letters beyond ASCII");
    }
    Ok(())
}

/// Checks a host name of at least two labels, the first of which may be `*`. The last label must
/// not be numeric: browsers and the ingress would treat the name as an IP address.
pub fn domain(name: &str) -> Result<(), Requirement> {
    // RFC 1035, section 2.3.4: at most 253 characters per name and 63 per label.
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && label
                .bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let without_wildcard = name.strip_prefix("*.").unwrap_or(name);
    let is_numeric = |last: &str| last.bytes().all(|b| b.is_ascii_digit());
    let has_valid_labels = without_wildcard.contains('.') && without_wildcard.split('.').all(label);
    if name.len() > 253
        || !has_valid_labels
        || without_wildcard.rsplit('.').next().is_some_and(is_numeric)
    {
        return Err("must be a host name in lowercase, as shop.example.org or *.example.org");
    }
    Ok(())
}

/// Checks an entry of `allow`.
pub fn caller(entry: &str) -> Result<(), Requirement> {
    let (app, environment) = entry.split_once('/').unzip();
    let is_valid = AppName::parse(app.unwrap_or(entry)).is_ok()
        && environment.is_none_or(|name| EnvironmentName::parse(name).is_ok());
    is_valid
        .then_some(())
        .ok_or("must name an app or one of its environments, as shop or shop/prod")
}

/// Validates the domain of a cluster and converts it to lower case without a trailing dot. One
/// label is enough, because app names are prepended.
pub fn cluster_domain(input: &str) -> Result<String, Requirement> {
    let domain = input.strip_suffix('.').unwrap_or(input);
    let domain = domain.to_ascii_lowercase();
    match self::domain(&format!("app.{domain}")) {
        Ok(()) => Ok(domain),
        Err(_) => Err("must be a host name, as apps.example.org"),
    }
}

/// Checks an IP address or a network such as `10.0.0.0/8`.
pub fn network(text: &str) -> Result<(), Requirement> {
    match text.parse::<Network>() {
        Ok(_) => Ok(()),
        Err(NetworkError::Malformed(_)) => {
            Err("must be an address or a network, as 192.0.2.7 or 10.0.0.0/8")
        }
        Err(NetworkError::HostBits { .. }) => {
            Err("must have no bits beyond its prefix: 10.0.0.0/8, not 10.0.0.1/8")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ip_address_is_not_a_domain() {
        for good in ["shop.test", "*.shop.test", "10.0.0.1.shop.test", "4.x1"] {
            assert_eq!(domain(good), Ok(()), "{good}");
        }
        for bad in [
            "10.0.0.1",
            "*.10.0.0.1",
            "*.1.2",
            "shop.1",
            "shop",
            "*.*.test",
        ] {
            assert!(domain(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn cluster_domains_are_validated_and_normalised() {
        assert_eq!(cluster_domain("localhost").as_deref(), Ok("localhost"));
        assert_eq!(
            cluster_domain("Apps.Example.org.").as_deref(),
            Ok("apps.example.org")
        );
        for bad in ["", ".", "*.example.org", "a b", "example.org/", "a.org.."] {
            assert!(cluster_domain(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn host_names_are_validated() {
        for good in [
            "a.b",
            "shop.example.org",
            "*.example.org",
            "xn--4ca.org",
            "1.2-3.de",
        ] {
            assert_eq!(domain(good), Ok(()), "{good}");
        }
        let long = format!("{}.org", "a".repeat(64));
        for bad in [
            "", "org", "*", "*.org", "a..b", "a.*.b", "-a.org", "a.org.", "A.org", &long,
        ] {
            assert!(domain(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn networks_are_validated() {
        for good in [
            "10.0.0.0/8",
            "192.0.2.7",
            "0.0.0.0/0",
            "::/0",
            "fd00::1/128",
        ] {
            assert_eq!(network(good), Ok(()), "{good}");
        }
        for bad in [
            "",
            "10.0.0.0/33",
            "10.0.0/8",
            "::/129",
            "a/8",
            "10.0.0.0/",
            "10.0.0.0/+8",
            "10.0.0.1/8",
        ] {
            assert!(network(bad).is_err(), "{bad}");
        }
    }
}
