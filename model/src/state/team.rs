//! Looks up users and invitations.

use std::sync::Arc;

use crate::{
    Rejection, State, Time,
    ids::Digest,
    rejection::Code,
    team::problem::{Incident, Key},
    team::{Team, Token, TokenKind, User, token_id},
};

impl State {
    /// Whether the outside monitor gets its heartbeats. Their absence is the alarm if no channel works.
    /// A paused cluster is a rehearsal, which must not hide an outage of the real one.
    #[must_use]
    pub fn sends_heartbeats(&self) -> bool {
        let channels = &self.team.channels;
        !self.is_paused()
            && (channels.is_empty() || channels.values().any(|it| it.failure.is_none()))
    }

    pub(crate) fn team_mut(&mut self) -> &mut Team {
        Arc::make_mut(&mut self.team)
    }

    #[must_use]
    pub fn open_incident(&self, key: &Key) -> Option<&Incident> {
        self.team.incidents.get(key).filter(|it| it.ended.is_none())
    }

    #[must_use]
    pub fn muted_until(&self, key: &Key, now: Time) -> Option<Time> {
        self.team
            .mutes
            .get(key)
            .copied()
            .filter(|until| *until > now)
    }

    pub fn user(&self, name: &str) -> Result<&User, Rejection> {
        self.team.users.get(name).ok_or_else(|| {
            let names = self.team.users.keys().map(|name| &**name);
            Rejection::unknown(Code::UnknownUser, "user", name, names)
                .hint_if_none("list them: fleet user list".to_owned())
        })
    }

    /// Returns the token whose secret has this SHA-256. The time that the comparison takes reveals
    /// nothing about the secret.
    #[must_use]
    pub fn token(&self, digest: &Digest) -> Option<&Token> {
        let token = self.team.tokens.get(token_id(digest))?;
        (token.digest == *digest).then_some(token)
    }

    /// Returns a valid invitation, and the kind of token that it is exchanged for.
    pub fn invitation(&self, digest: &Digest, now: Time) -> Result<(&Token, TokenKind), Rejection> {
        let token = self.token(digest).filter(|token| token.is_valid(now));
        token.and_then(|token| Some((token, token.kind.redeems_to()?))).ok_or_else(|| {
            Rejection::new(Code::Unauthenticated, "this invitation was used, has expired or is incomplete")
                .hint("sign in with the browser again, or ask an admin to run: fleet user invite NAME")
        })
    }
}
