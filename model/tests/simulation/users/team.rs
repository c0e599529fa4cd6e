//! Commands for users, their credentials, the audit log and notifications.

use std::sync::Arc;

use fleet_model::{
    Command, Time,
    cluster::ssh::SshKey,
    command::{ChannelChange, KeyChange, ProblemChange, TeamChange, TokenChange},
    team::{
        Credential, DashboardSettings, Grant, Identity, Provider, Role, Scope, Token, TokenKind,
        UserKind,
        audit::Record,
        channel::{Channel, Format, MailServer, Progress, Topic},
    },
};

use crate::simulation::{clocks::DAY, dice::Dice};

const ISSUER: &str = "https://id.example.org";

fn scope(dice: &mut Dice<'_>) -> Scope {
    let (app, environment) = (dice.key.to_string(), dice.app().to_string());
    Scope::parse(dice.any(["*", &app, &environment]).unwrap()).unwrap()
}

pub fn team(dice: &mut Dice<'_>) -> Option<Command> {
    let name: Arc<str> = dice.word(&["ada", "ci"]);
    let (role, scope) = (dice.any(Role::ALL)?, scope(dice));
    let change = match dice.roll(10) {
        0..3 => {
            let identity = Identity {
                issuer: ISSUER.to_owned(),
                id: name.to_string(),
            };
            let kind = dice.any([UserKind::Invited, UserKind::External(identity)])?;
            TeamChange::AddUser {
                name,
                kind,
                grant: Some(Grant { role, scope }),
                token: None,
            }
        }
        3 => TeamChange::RemoveUser(name),
        4 | 5 => TeamChange::Unblock(name),
        6 => TeamChange::SetRole(name, scope, dice.flip().then_some(role)),
        7 => TeamChange::SetAppCreator(name, dice.flip()),
        8 => TeamChange::SetDashboard(DashboardSettings {
            networks: Vec::new(),
        }),
        _ => {
            let provider = Provider {
                issuer: ISSUER.to_owned(),
                is_github: false,
                client_id: "fleet".to_owned(),
                client_secret: "secret".to_owned(),
                cluster_url: "https://fleet.example.org".to_owned(),
                required_groups: [].into(),
            };
            TeamChange::SetProvider("id".into(), dice.flip().then_some(provider))
        }
    };
    Some(change.into())
}

pub fn credentials(dice: &mut Dice<'_>) -> Option<Command> {
    let team = &dice.state.team;
    let (user, token) = (
        dice.any(team.users.keys()).cloned(),
        dice.any(team.tokens.values()),
    );
    let name: String = dice.word(&["laptop", "ci"]);
    Some(match dice.roll(8) {
        0..3 => {
            let kind = dice.any([TokenKind::Invitation, TokenKind::Api])?;
            let created = dice.now.minus(dice.seconds(&[0, 100 * DAY, 300 * DAY]));
            let token = Token::new(kind, user?, dice.digest(), created);
            TokenChange::Issue(Token {
                expires: dice.in_days(10),
                ..token
            })
            .into()
        }
        3 => TokenChange::Redeem {
            invitation: token?.digest.clone(),
            login: dice.digest(),
            name,
        }
        .into(),
        4 => TokenChange::Revoke(token?.id().into()).into(),
        5 => Command::Key(KeyChange::Add(SshKey {
            fingerprint: name.clone(),
            name,
            shell: true,
            environments: dice.flip().then(|| [dice.key.clone()].into()),
            user,
            ..SshKey::default()
        })),
        6 => Command::Key(KeyChange::Remove { name }),
        _ => Command::from(Record {
            sequence: 0,
            index: 0,
            at: Time(0),
            user: "operator".into(),
            credential: Credential::Anonymous,
            address: String::new(),
            action: "Variables.List".to_owned(),
            scope: scope(dice),
            detail: String::new(),
            outcome: String::new(),
        }),
    })
}

pub fn channel(dice: &mut Dice<'_>) -> Option<Command> {
    let (id, topic) = (
        dice.word(&["a", "b"]),
        dice.any([Topic::Deploys, Topic::Operations])?,
    );
    let change = match dice.roll(8) {
        6 => {
            let key = dice.any(dice.state.team.incidents.keys()).cloned();
            let key =
                key.or_else(|| fleet_model::team::problem::Key::parse("backup-failed").ok())?;
            return Some(
                ProblemChange::Mute {
                    key,
                    span: dice.seconds(&[0, 60, 3_600]),
                }
                .into(),
            );
        }
        7 => {
            let url = (dice.roll(4) > 0).then(|| "https://monitor.example.org".to_owned());
            return Some(ProblemChange::SetHeartbeat { url }.into());
        }
        0..3 => {
            let channel = Channel {
                format: Format::Webhook,
                target: "https://chat.example.org".to_owned(),
                secret: vec![1],
                scope: scope(dice),
                topics: [topic].into(),
                allows_private: false,
                progress: Progress::default(),
                failure: None,
                revision: 0,
            };
            ChannelChange::Add(id, channel)
        }
        3 => ChannelChange::Remove(id, [topic].into()),
        4 => ChannelChange::Send {
            topic,
            subject: "hello".to_owned(),
            body: String::new(),
        },
        _ => ChannelChange::SetMailServer(MailServer {
            url: "smtp://mail.example.org".to_owned(),
            from: "fleet@example.org".to_owned(),
            username: String::new(),
            password: String::new(),
        }),
    };
    Some(change.into())
}
