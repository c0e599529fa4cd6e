//! Issues, exchanges and revokes the tokens of users.

use std::sync::Arc;

use fleet_wire::Wire;

use super::{Code, Detail, Rejection, system_actor};
use crate::{
    State, Time,
    cluster::event,
    ids::Digest,
    maps::retain,
    rules::permission::OPERATOR,
    team::{Token, TokenKind, token_id},
    time::Millis,
};

const MAX_TOKENS: usize = 50_000;
const MAX_TOKENS_PER_USER: usize = 2_000;
const MAX_NAME_BYTES: usize = 128;
/// How long the record of an expired or revoked token stays.
const RETENTION: Millis = Millis::seconds(86_400);

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum TokenChange {
    #[wire(1)]
    Issue(Token),
    /// Exchanges an invitation for a login.
    #[wire(2)]
    Redeem {
        #[wire(1)]
        invitation: Digest,
        #[wire(2)]
        login: Digest,
        #[wire(3)]
        name: String,
    },
    #[wire(3)]
    Revoke(Arc<str>),
    #[wire(4)]
    RecordUse(#[wire(1)] Vec<Arc<str>>),
    /// From the leader: reports the tokens that expire soon.
    #[wire(5)]
    ReportExpiring,
}

pub(super) fn apply(state: &mut State, change: TokenChange) -> Result<Detail, Rejection> {
    let now = state.now;
    match change {
        TokenChange::Issue(token) => issue(state, token)?,
        TokenChange::Redeem {
            invitation,
            login,
            name,
        } => {
            let (used, kind) = state.invitation(&invitation, now)?;
            let token = Token {
                name,
                expires: now
                    .plus(kind.lifetime())
                    .min(used.ends.unwrap_or(Time(u64::MAX))),
                subjects: used.subjects.clone(),
                ..Token::new(kind, used.user.clone(), login, now)
            };
            state.team_mut().tokens.remove(token_id(&invitation));
            issue(state, token)?;
        }
        TokenChange::Revoke(id) => {
            let unknown =
                || Rejection::new(Code::UnknownToken, format!("there is no token {id:?}"));
            let token = find(state, &id).ok_or_else(unknown)?;
            (token.revoked, token.expires) = (true, token.expires.min(now));
        }
        TokenChange::RecordUse(ids) => {
            for id in ids {
                if let Some(token) = find(state, &id).filter(|token| token.is_valid(now)) {
                    token.last_used = Some(now);
                    if token.kind == TokenKind::Login {
                        let latest = token.created.plus(Token::MAX_LIFETIME);
                        token.expires = now.plus(token.kind.lifetime()).min(latest);
                    }
                }
            }
        }
        TokenChange::ReportExpiring => {
            for (id, token) in state
                .team
                .tokens
                .clone()
                .iter()
                .filter(|(_, it)| it.needs_expiry_notice(now))
            {
                find(state, id)
                    .into_iter()
                    .for_each(|token| token.expiry_reported = true);
                let Token {
                    name,
                    user,
                    expires,
                    ..
                } = &**token;
                let message = format!("token {name} of {user} expires at {}", expires.utc());
                state.record(
                    &system_actor(),
                    None,
                    format!("{id} of {user}"),
                    event::token::expiring(message),
                );
            }
        }
    }
    Ok(Detail::Done)
}

fn find<'a>(state: &'a mut State, id: &str) -> Option<&'a mut Token> {
    state.team_mut().tokens.get_mut(id).map(Arc::make_mut)
}

pub(super) fn issue(state: &mut State, token: Token) -> Result<(), Rejection> {
    let now = state.now;
    if *token.user != *OPERATOR {
        state.user(&token.user)?;
    }
    if token.expires.since(token.created) > Token::MAX_LIFETIME {
        return Err(Rejection::new(
            Code::InvalidValue,
            "a token lasts at most 365 days",
        ));
    }
    if token.name.len() > MAX_NAME_BYTES || token.name.contains(char::is_control) {
        let message = format!("the name of a token is one line of at most {MAX_NAME_BYTES} bytes");
        return Err(Rejection::new(Code::InvalidName, message));
    }
    let tokens = &mut state.team_mut().tokens;
    // Each command of a CI job can present the same ID token, which extends the same token.
    if tokens
        .remove(token.id())
        .is_some_and(|known| known.revoked || known.digest != token.digest)
    {
        return Err(Rejection::new(
            Code::Unauthenticated,
            "this token was revoked",
        ));
    }
    retain(tokens, |_, it| {
        let is_replaced =
            it.kind == TokenKind::Invitation && (it.kind, &it.user) == (token.kind, &token.user);
        let is_spent = it.kind == TokenKind::Ci && !it.revoked && it.expires <= now;
        !is_replaced && !is_spent && now.since(it.expires) < RETENTION
    });
    let own = tokens.values().filter(|it| it.user == token.user).count();
    if own >= MAX_TOKENS_PER_USER || tokens.len() >= MAX_TOKENS {
        let message =
            format!("a user has at most {MAX_TOKENS_PER_USER} tokens, and a cluster {MAX_TOKENS}");
        return Err(Rejection::new(Code::LimitReached, message)
            .hint("a revoked token counts for another day"));
    }
    tokens.insert(token.id().into(), token.into());
    Ok(())
}

/// A backup can have sign-ins that were revoked later.
pub(super) fn end_sign_ins(state: &mut State) {
    retain(&mut state.team_mut().tokens, |_, token| {
        token.kind == TokenKind::Api
    });
}
