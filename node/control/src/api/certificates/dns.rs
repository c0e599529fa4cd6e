//! Reads the DNS provider of a certificate or of the cluster.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use fleet_manifest::text::without_mark;
use fleet_model::traffic::certificate::acme::dns::{Api, Provider};
use fleet_proto::v1;
use tonic::Status;

use crate::{certificates::dns::algorithm, errors::invalid, outbound};

const CLOUDFLARE: &str = "https://api.cloudflare.com/client/v4";
const MAX_BYTES: usize = 2048;

pub(in crate::api) fn parse(
    options: &v1::DnsProvider,
    seal: impl Fn(&[u8]) -> Vec<u8>,
) -> Result<Provider, Status> {
    let secret = without_mark(&options.secret);
    let (server, secret) = (&options.server, secret.trim());
    if server.len() + secret.len() + options.resolver.len() > MAX_BYTES {
        return Err(invalid(
            format!("the DNS options have more than {MAX_BYTES} bytes"),
            "check --dns-secret-file",
        ));
    }
    let (api, secret) = match options.name.as_str() {
        "cloudflare" if secret.is_empty() || !secret.bytes().all(|it| it.is_ascii_graphic()) => {
            return Err(invalid(
                "the secret is not an API token",
                "create one with Zone:Read and DNS:Edit, and save only the token",
            ));
        }
        "cloudflare" => {
            let url = if server.is_empty() {
                CLOUDFLARE
            } else {
                server.trim_end_matches('/')
            };
            outbound::parse(url).map_err(|it| invalid(it, "omit --dns-server"))?;
            (
                Api::Cloudflare {
                    url: url.to_owned(),
                },
                secret.into(),
            )
        }
        "rfc2136" if server.is_empty() => {
            return Err(invalid(
                "rfc2136 needs the primary name server",
                "add --dns-server HOST",
            ));
        }
        "rfc2136" => tsig_key(server, secret).ok_or_else(|| {
            invalid(
                "the secret is not a TSIG key with SHA-256, SHA-384 or SHA-512",
                "use the output of tsig-keygen or keymgr -t, or hmac-sha256:NAME:BASE64",
            )
        })?,
        _ => return Err(invalid("unknown DNS provider", "use cloudflare or rfc2136")),
    };
    Ok(Provider {
        api,
        sealed_secret: seal(&secret).into(),
        resolver: options.resolver.clone(),
    })
}

/// Reads a `key` statement of BIND, or `ALGORITHM:NAME:SECRET`, with which Knot's output begins.
fn tsig_key(server: &str, text: &str) -> Option<(Api, Vec<u8>)> {
    let words: Vec<_> = text
        .split(|c: char| c.is_whitespace() || "#:;{}\"".contains(c))
        .filter(|it| !it.is_empty())
        .collect();
    let (["key", name, "algorithm", kind, "secret", secret] | [kind, name, secret, ..]) = words[..]
    else {
        return None;
    };
    let (key_name, kind) = (
        name.trim_end_matches('.').to_ascii_lowercase(),
        kind.to_ascii_lowercase(),
    );
    algorithm(&kind).filter(|_| key_name.split('.').all(|it| (1..64).contains(&it.len())))?;
    Some((
        Api::Rfc2136 {
            server: server.to_owned(),
            key_name,
            algorithm: kind,
        },
        STANDARD.decode(secret).ok()?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_bind_and_knot_are_read() {
        let expected = Api::Rfc2136 {
            server: "ns".into(),
            key_name: "fleet".into(),
            algorithm: "hmac-sha256".into(),
        };
        for text in [
            "key \"Fleet.\" {\r\n\talgorithm hmac-sha256;\r\n\tsecret \"YWJj\";\r\n};",
            "# hmac-sha256:fleet:YWJj\nkey:\n  - id: fleet\n    algorithm: hmac-sha256\n    secret: YWJj",
        ] {
            assert_eq!(
                tsig_key("ns", text),
                Some((expected.clone(), b"abc".to_vec()))
            );
        }
        assert_eq!(tsig_key("ns", "hmac-md5:fleet:YWJj"), None);
    }
}
