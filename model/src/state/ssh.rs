//! Looks up SSH keys and authorizes sessions.

use std::net::IpAddr;

use crate::{
    Rejection, State,
    cluster::ssh::{Denied, Destination, SshKey},
    rejection::Code,
};

impl State {
    /// # Errors
    /// If no key has this name.
    pub fn ssh_key_named(&self, name: &str) -> Result<&SshKey, Rejection> {
        self.ssh_keys
            .values()
            .find(|key| key.name == name)
            .ok_or_else(|| {
                let names = self.ssh_keys.values().map(|key| key.name.as_str());
                Rejection::unknown(Code::UnknownKey, "key", name, names)
            })
    }

    /// Decides whether the key with this `fingerprint` may start or continue an SSH session from
    /// the address `client`. `user` is the SSH user name, which selects where the session runs:
    /// `ENV.APP` or `SERVICE.ENV.APP`.
    ///
    /// # Errors
    /// If access is denied. For a key with access to only some environments, the error does not
    /// reveal which others exist.
    pub fn authorize_ssh(
        &self,
        fingerprint: &str,
        user: &str,
        client: IpAddr,
    ) -> Result<Destination, Denied> {
        let key = self.ssh_keys.get(fingerprint).ok_or(Denied::UnknownKey)?;
        let destination = Destination::parse(user).ok_or(Denied::UserName)?;
        let environment = destination.environment.clone();
        if !key.has_shell_access(&environment) {
            let key = key.name.clone();
            return Err(Denied::Restricted { key, environment });
        }
        let Some(found) = self.environments.get(&environment) else {
            return Err(Denied::UnknownEnvironment(environment));
        };
        if self
            .allowed_networks(found)
            .is_some_and(|rules| !rules.iter().any(|rule| rule.contains(client)))
        {
            return Err(Denied::Whitelist {
                environment,
                client,
            });
        }
        Ok(destination)
    }
}
