//! The connection details that a service receives for a resource.

use super::{Resource, engine::Engine};
use crate::manifest::Credential;

/// The URL of a resource and its parts. This type does not implement `Debug`, because it contains a
/// password.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    pub url: String,
    pub user: String,
    pub password: String,
    pub host: String,
    pub port: String,
    pub database: String,
}

impl Credentials {
    /// Splits `scheme://user:password@host:port/database?options`. Missing parts are empty.
    #[must_use]
    pub fn from_url(url: &str) -> Self {
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        let rest = rest.split(['?', '#']).next().unwrap_or_default();
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let with_port = address.rsplit_once(':').filter(|_| !address.ends_with(']'));
        let (host, port) = with_port.unwrap_or((address, ""));
        Self {
            url: url.to_owned(),
            user: percent_decoded(user),
            password: percent_decoded(password),
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.to_owned(),
            database: percent_decoded(database),
        }
    }

    #[must_use]
    pub fn get(&self, credential: Credential) -> &str {
        match credential {
            Credential::Url => &self.url,
            Credential::User => &self.user,
            Credential::Password => &self.password,
            Credential::Host => &self.host,
            Credential::Port => &self.port,
            Credential::Database => &self.database,
        }
    }

    /// Returns the URL for display, with the password masked. The options are omitted, because
    /// those of a URL from outside fleet can contain a password too.
    #[must_use]
    pub fn masked_url(&self) -> String {
        let Some((scheme, rest)) = self.url.split_once("://") else {
            return "****".to_owned();
        };
        let (rest, options) = rest.split_once(['?', ';']).unwrap_or((rest, ""));
        // This `@` may end the login or be part of an option, so any part can be a password.
        if options.contains('@') {
            return format!("{scheme}://****");
        }
        let (user, location) = match rest.rsplit_once('@') {
            Some((login, location)) => (login.split(':').next(), location),
            None => (None, rest),
        };
        let login = user.map_or_else(String::new, |user| format!("{user}:****@"));
        format!("{scheme}://{login}{location}")
    }
}

/// Returns the text unchanged if it has an invalid escape, or decodes to NUL or invalid UTF-8.
fn percent_decoded(text: &str) -> String {
    let decode = || {
        let mut parts = text.split('%');
        let mut bytes = parts.next()?.as_bytes().to_vec();
        for part in parts {
            let (digits, rest) = part.split_at_checked(2)?;
            bytes.push(
                u8::from_str_radix(digits, 16)
                    .ok()
                    .filter(|byte| *byte != 0)?,
            );
            bytes.extend(rest.bytes());
        }
        String::from_utf8(bytes).ok()
    };
    decode().unwrap_or_else(|| text.to_owned())
}

impl Resource {
    /// Returns the credentials for a container, which reaches the resource by its host name.
    #[must_use]
    pub fn credentials_by_name(&self) -> Credentials {
        self.credentials(&format!("{}:{}", self.service_name(), self.definition.port))
    }

    /// Returns the credentials for a process that uses the host's network. Returns `None` until the
    /// resource has an address.
    #[must_use]
    pub fn credentials_by_address(&self) -> Option<Credentials> {
        Some(self.credentials(self.address.as_ref()?))
    }

    fn credentials(&self, address: &str) -> Credentials {
        let url = |engine: Engine| engine.url(address, self.password.as_str());
        let custom = || format!("{}://{address}", self.definition.kind);
        Credentials::from_url(&self.definition.engine().map_or_else(custom, url))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_split_into_its_parts() {
        let cases = [
            (
                "postgres://ada:p%40ss@db.example.org:6432/shop?sslmode=require",
                "ada|p@ss|db.example.org|6432|shop",
            ),
            ("redis://:100%@[fd00::1]:6379", "|100%|fd00::1|6379|"),
            ("redis://[fd00::1]/2", "||fd00::1||2"),
            ("mysql://root:a@b%00@db", "root|a@b%00|db||"),
            ("cache:11211", "||cache|11211|"),
        ];
        for (url, expected) in cases {
            let c = Credentials::from_url(url);
            let parts = [c.user, c.password, c.host, c.port, c.database];
            assert_eq!(parts.join("|"), expected);
        }
    }

    #[test]
    fn a_masked_url_has_no_password() {
        let cases = [
            ("postgres://a:secret@db/x?s=1", "postgres://a:****@db/x"),
            ("postgres://a:se/cr@et@db/x", "postgres://a:****@db/x"),
            ("postgres://db/x?password=secret", "postgres://db/x"),
            ("postgres://db/x?password=se@cret", "postgres://****"),
            ("postgres://a:p@db/x?password=se@cret", "postgres://****"),
            ("mssql://db;password=se@cret", "mssql://****"),
            ("postgres://a:se?cret@db/x", "postgres://****"),
            ("host=db password=secret", "****"),
        ];
        for (url, expected) in cases {
            assert_eq!(Credentials::from_url(url).masked_url(), expected);
        }
    }
}
