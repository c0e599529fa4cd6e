//! Changes the channels of notifications, and records their deliveries.

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::Wire;

use super::{Code, Detail, Rejection, team};
use crate::{
    Cause, State,
    cluster::event,
    team::Scope,
    team::channel::{Channel, MailServer, Progress, Topic},
};

const MAX_CHANNELS: usize = 500;
const MAX_SUBJECT_BYTES: usize = 200;
const MAX_BODY_BYTES: usize = 16 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum ChannelChange {
    /// Adds a channel, or adds topics to the one with this id.
    #[wire(1)]
    Add(#[wire(1)] Arc<str>, #[wire(2)] Channel),
    /// Removes these topics, and the channel with its last one.
    #[wire(2)]
    Remove(#[wire(1)] Arc<str>, #[wire(2)] BTreeSet<Topic>),
    #[wire(3)]
    SetMailServer(MailServer),
    /// A user's own notification.
    #[wire(4)]
    Send {
        #[wire(1)]
        topic: Topic,
        #[wire(2)]
        subject: String,
        #[wire(3)]
        body: String,
    },
    /// From the leader.
    #[wire(5)]
    RecordDelivery {
        #[wire(1)]
        id: Arc<str>,
        #[wire(2)]
        expected_revision: u64,
        #[wire(3)]
        result: Result<Progress, Cause>,
    },
}

pub(super) fn apply(
    state: &mut State,
    change: ChannelChange,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    match change {
        ChannelChange::Add(id, channel) => add(state, id, channel)?,
        ChannelChange::Remove(id, topics) => {
            let channel = change_channel(state, &id)?;
            channel.topics = &channel.topics - &topics;
            channel.progress.open.clear();
            let kept = &channel.topics;
            (channel.progress.told)
                .retain(|key, _| key.kind().topics().iter().any(|it| kept.contains(it)));
            if channel.topics.is_empty() {
                state.team_mut().channels.remove(&id);
            }
        }
        ChannelChange::SetMailServer(server) => state.team_mut().mail_server = Some(server),
        ChannelChange::Send {
            topic,
            subject,
            body,
        } => {
            check_message(state, topic, &subject, &body)?;
            state.record(
                actor,
                None,
                subject,
                event::notification::sent(topic.as_str(), body),
            );
        }
        ChannelChange::RecordDelivery {
            id,
            expected_revision,
            result,
        } => {
            if state.team.channels.get(&id).map(|it| it.revision) != Some(expected_revision) {
                return Err(Rejection::stale("the channel"));
            }
            let channel = change_channel(state, &id)?;
            match result {
                Ok(progress) => (channel.progress, channel.failure) = (progress, None),
                Err(reason) => channel.failure = Some(reason),
            }
        }
    }
    Ok(Detail::Done)
}

fn add(state: &mut State, id: Arc<str>, mut channel: Channel) -> Result<(), Rejection> {
    team::check_scope(state, &channel.scope)?;
    channel.revision = state.index;
    channel.progress.event = state.next_event - 1;
    let known = state.team_mut().channels.remove(&id);
    if let Some(known) = &known {
        channel.topics.extend(&known.topics);
        channel.progress = known.progress.clone();
    }
    if known.is_none_or(|known| !known.topics.contains(&Topic::Audit)) {
        channel.progress.audit_record = state.audit.last_sequence();
    }
    team::check_limit(state.team.channels.len(), MAX_CHANNELS, "channels")?;
    state.team_mut().channels.insert(id, channel.into());
    Ok(())
}

fn change_channel<'a>(state: &'a mut State, id: &str) -> Result<&'a mut Channel, Rejection> {
    let index = state.index;
    let channel = state.team_mut().channels.get_mut(id).map(Arc::make_mut);
    let channel = channel
        .ok_or_else(|| Rejection::new(Code::UnknownRule, format!("there is no channel {id}")))?;
    channel.revision = index;
    Ok(channel)
}

fn check_message(state: &State, topic: Topic, subject: &str, body: &str) -> Result<(), Rejection> {
    if !(1..=MAX_SUBJECT_BYTES).contains(&subject.len())
        || subject.contains(char::is_control)
        || body.len() > MAX_BODY_BYTES
    {
        let message = format!(
            "a subject is one line of at most {MAX_SUBJECT_BYTES} bytes, and a text has at most {MAX_BODY_BYTES}"
        );
        return Err(Rejection::new(Code::InvalidValue, message));
    }
    let mut channels = state.team.channels.values();
    if channels.any(|it| it.scope == Scope::CLUSTER && it.topics.contains(&topic)) {
        return Ok(());
    }
    let topic = topic.as_str();
    Err(Rejection::new(
        Code::UnknownRule,
        format!("no channel of the cluster receives the type {topic}"),
    )
    .hint(format!(
        "add one: fleet notifications add --type {topic} ADDRESS"
    )))
}
