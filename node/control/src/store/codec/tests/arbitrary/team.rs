//! Generates commands that change users, grants and tokens.

use fleet_model::{
    Command, Time,
    command::{TeamChange, TokenChange},
    team::{DashboardSettings, Grant, Role, Scope, Token, TokenKind, UserKind},
};
use proptest::{option::of, prelude::*, sample::select};

use super::{key, text};
use crate::auth::authority::digest;

pub(super) fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        (token(), of(grant())).prop_map(|(token, grant)| {
            TeamChange::AddUser {
                name: token.user.clone(),
                kind: UserKind::Invited,
                grant,
                token: Some(token.into()),
            }
            .into()
        }),
        (grant(), any::<bool>()).prop_map(|(it, set)| TeamChange::SetRole(
            "ada".into(),
            it.scope,
            set.then_some(it.role)
        )
        .into()),
        token().prop_map(|token| TokenChange::Issue(token).into()),
        // An empty list must not come back as the default, which allows all.
        of(Just("10.0.0.0/8".parse().unwrap())).prop_map(|it| TeamChange::SetDashboard(
            DashboardSettings {
                networks: Vec::from_iter(it)
            }
        )
        .into()),
    ]
}

fn grant() -> impl Strategy<Value = Grant> {
    (
        select(&[Role::Viewer, Role::Admin][..]),
        of(key()),
        of(key()),
    )
        .prop_map(|(role, app, environment)| Grant {
            role,
            scope: Scope {
                app: app.map(|it| it.app),
                environment: environment.map(|it| it.name),
            },
        })
}

fn token() -> impl Strategy<Value = Token> {
    let kind = select(
        &[
            TokenKind::Invitation,
            TokenKind::SessionCode,
            TokenKind::Api,
        ][..],
    );
    (kind, text(), of(grant()), of(0..3_u64)).prop_map(|(kind, secret, limit, ends)| Token {
        limit,
        ends: ends.map(Time),
        ..Token::new(kind, "ada".into(), digest(secret.as_bytes()), Time(0))
    })
}
