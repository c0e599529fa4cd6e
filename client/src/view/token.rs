//! Join tokens.

use fleet_proto::v1::{CreateTokenResponse, JoinToken};
use serde::Serialize;

use super::{List, role_names};
use crate::output::{Table, Time, escape};

/// `node token create`. This is the only output that shows the token's secret text.
#[derive(Debug, Serialize)]
pub(crate) struct CreatedTokenView {
    token: String,
    #[serde(flatten)]
    details: TokenView,
}

impl From<&CreateTokenResponse> for CreatedTokenView {
    fn from(response: &CreateTokenResponse) -> Self {
        Self {
            token: response.token.clone(),
            details: TokenView::from(&response.about.clone().unwrap_or_default()),
        }
    }
}

impl CreatedTokenView {
    /// Prints only the token, so that it is easy to copy and to use in scripts.
    pub(crate) fn text(&self) -> String {
        format!("{}\n", escape(&self.token))
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct TokenView {
    id: String,
    roles: Vec<String>,
    /// The number of remaining uses.
    uses: u32,
    expires: Time,
    made: Time,
}

impl From<&JoinToken> for TokenView {
    fn from(token: &JoinToken) -> Self {
        Self {
            id: token.id.clone(),
            roles: role_names(&token.roles),
            uses: token.uses,
            expires: Time(token.expires),
            made: Time(token.made),
        }
    }
}

/// `node token list`.
pub(crate) type TokenList = List<TokenView>;

impl TokenList {
    pub(crate) fn text(&self) -> String {
        Table::ruled(&self.0)
            .column("id", |token| &token.id)
            .column("roles", |token| token.roles.join(", "))
            .right("uses left", |token| token.uses)
            .column("made", |token| token.made)
            .column("expires", |token| token.expires)
            .render()
    }
}
