//! The leader's tasks that talk to the outside: a CA, a bucket, a forge and the receivers of
//! notifications. The outside fails now and then, also in runs without faults.

use std::collections::BTreeMap;

use fleet_model::{
    Command,
    app::preview::{Head, Reported},
    build::git::{BranchName, Remote},
    cluster::{offsite::Upload, trust::Stage},
    command::{
        AcmeChange, AcmeFailed, ArchiveStep, BackupResult, CertificateChange, ChannelChange,
        GitChange, NodeChange, OffsiteCommand, PlacedOrder, PreviewCommand, ProblemChange,
        ResourceCommand, Rotation, TokenChange, TrustChange,
    },
    data::resource::{
        Damage,
        archive::{Base, Position},
    },
    rules::{archives, offsite, previews},
    team::{audit::Segment, channel::Progress},
    time::Millis,
    traffic::certificate::acme::renewal_info::RenewalWindow,
};

use crate::{
    common::{change, digest},
    simulation::{
        commands::Catalogue as _,
        dice::Dice,
        nodes::trust,
        users::{sources, traffic},
        world::World,
    },
};

type Chore = fn(&mut Dice<'_>) -> Option<Command>;

/// These end when nothing is due.
const DUE: [Chore; 10] = [
    tls,
    acme,
    authority,
    backup,
    upload,
    archive,
    fetch,
    report_pull,
    reseal,
    tokens,
];
/// These have causes outside the state, and end with the actions of users.
const OCCASIONAL: [Chore; 6] = [sync_pulls, deliver, beat, pack_audit, membership, inspect];

impl World {
    pub(super) fn do_chores(&mut self) {
        let occasional = OCCASIONAL.iter().filter(|_| self.has_users);
        for chore in Vec::from_iter(DUE.iter().chain(occasional)) {
            let Some(command) = chore(&mut self.dice()) else {
                continue;
            };
            if let Command::Resource(
                key,
                ResourceCommand::Archive {
                    directory: Some(name),
                    step: ArchiveStep::Advance { .. } | ArchiveStep::AddBase(_),
                    ..
                },
            ) = &command
            {
                let primary = &self.state().resources[key].primary;
                if self
                    .save(primary.node.unwrap(), primary.volume.unwrap(), name.clone())
                    .is_none()
                {
                    continue;
                }
            }
            self.commit(command.kind().0, command);
        }
    }
}

fn certificate(change: CertificateChange) -> Option<Command> {
    Some(Command::Certificate(Box::new(change)))
}

fn tls(dice: &mut Dice<'_>) -> Option<Command> {
    let state = dice.state;
    if state.tls.tickets.next_rotation_at() <= dice.now {
        return certificate(CertificateChange::Ticket {
            sealed: [7].into(),
            expected_newest_key_id: state.tls.tickets.keys.last().map_or(0, |it| it.id),
        });
    }
    state.self_signed_due(dice.now).then_some(())?;
    let (domain, earlier) = (
        state.cluster.domain.clone(),
        state.certificates.get("self-signed"),
    );
    let mut issued = traffic::issued(dice, [domain.clone(), format!("*.{domain}")].into());
    (issued.expires, issued.chain_expires) = (dice.in_days(365), None);
    let expected_route_version = earlier.map_or(0, |it| it.route_version);
    certificate(CertificateChange::SelfSigned {
        domain,
        issued,
        expected_route_version,
    })
}

fn acme(dice: &mut Dice<'_>) -> Option<Command> {
    let Some((it, managed, order)) = dice.any(dice.state.orders()) else {
        let mut all = dice.state.needs_renewal_info(dice.now);
        let (it, _) = all.find(|it| it.1.renewal_window.is_none())?;
        return certificate(CertificateChange::Acme(AcmeChange::SetRenewalWindow {
            name: it.name.clone(),
            route_version: it.route_version,
            window: RenewalWindow {
                start: dice.in_days(10),
                end: dice.in_days(12),
            },
            explanation: String::new(),
        }));
    };
    let (name, account) = (
        it.name.clone(),
        &dice.state.acme_accounts[&managed.directory],
    );
    certificate(CertificateChange::Acme(match &order.placed {
        _ if account.sealed_credentials.is_none() => AcmeChange::Register {
            directory: managed.directory.clone(),
            sealed: [6].into(),
            expected_revision: account.revision,
        },
        _ if dice.roll(6) == 0 => AcmeChange::Fail(AcmeFailed {
            name,
            order: order.id,
            problem: "ä".repeat(400),
            not_before: None,
            unknown_account: dice.flip(),
            failed_hosts: order.names.clone(),
        }),
        None => {
            let placed = PlacedOrder {
                url: String::new(),
                sealed_key: [1].into(),
                challenges: Vec::new(),
            };
            AcmeChange::Place {
                name,
                order: order.id,
                placed,
            }
        }
        Some(placed) if !placed.ready => return None,
        Some(_) => AcmeChange::Issue {
            name,
            order: order.id,
            issued: traffic::issued(dice, order.names.clone()),
        },
    }))
}

/// Lets a node take its next step in a rotation of the authority.
fn authority(dice: &mut Dice<'_>) -> Option<Command> {
    let (node, all) = (
        dice.any(dice.state.nodes_blocking_rotation())?,
        &dice.state.trust,
    );
    let (oldest, newest) = (all.authorities.get_min()?.0, all.authorities.get_max()?.0);
    let is_issued = all
        .node_certificates
        .get(&node)
        .is_some_and(|it| it.key == digest(newest));
    Some(trust(match is_issued {
        false => TrustChange::Issue {
            node,
            key: digest(newest),
            expires: dice.in_days(90),
        },
        true => TrustChange::Confirm {
            node,
            issuer: if all.rotation.as_ref()?.stage == Stage::Dual {
                oldest
            } else {
                newest
            },
            trusted_authorities: [oldest, newest].into(),
        },
    }))
}

fn backup(dice: &mut Dice<'_>) -> Option<Command> {
    let backups = &dice.state.backups;
    let last = backups.last.as_ref().map(|it| it.at).unwrap_or_default();
    (dice.now.since(last) >= backups.schedule.as_ref()?.every).then_some(())?;
    let result = match dice.flip() {
        true => BackupResult::Failed {
            reason: "no space left".to_owned(),
        },
        false => BackupResult::Taken {
            index: dice.state.index,
            path: "/backups/a".to_owned(),
            bytes: 9,
            hash: "ab".to_owned(),
        },
    };
    Some(Command::RecordBackup {
        node: dice.node()?,
        at: dice.now,
        result,
    })
}

fn upload(dice: &mut Dice<'_>) -> Option<Command> {
    offsite::next_backup_at(dice.state).filter(|it| *it <= dice.now)?;
    let attempt = offsite::attempt(dice.state, dice.now);
    Some(Command::from(match dice.roll(4) {
        0 => OffsiteCommand::Failed {
            attempt,
            reason: "no such bucket".to_owned(),
            hint: String::new(),
        },
        _ => OffsiteCommand::Uploaded(Upload {
            attempt,
            ..Upload::default()
        }),
    }))
}

fn archive(dice: &mut Dice<'_>) -> Option<Command> {
    let (state, now) = (dice.state, dice.now);
    let all = state.resources.values();
    let (resource, process) =
        dice.any(all.filter_map(|it| Some((it, archives::source(state, it)?))))?;
    let (open, next) = (
        resource.archives.open(),
        Position {
            timeline: 1,
            offset: state.index,
        },
    );
    let (reason, fails) = ("the bucket does not respond".to_owned(), dice.roll(5) == 0);
    let step = match open {
        None => ArchiveStep::Begin(next),
        Some(it) if archives::needs_base(it, now) && fails => ArchiveStep::BaseFailed(reason),
        Some(it) if archives::needs_base(it, now) => ArchiveStep::AddBase(Base {
            name: format!("{:016X}-1", state.index),
            ended: now,
        }),
        Some(it)
            if now.since(it.until) < Millis::seconds(120) && !archives::is_awaited(state, it) =>
        {
            return None;
        }
        Some(_) if fails => ArchiveStep::WalFailed(reason),
        Some(_) => ArchiveStep::Advance { next, until: now },
    };
    let directory = open.map(|it| it.directory.clone());
    Some(Command::Resource(
        resource.key.clone(),
        ResourceCommand::Archive {
            process,
            directory,
            step,
        },
    ))
}

fn inspect(dice: &mut Dice<'_>) -> Option<Command> {
    if dice.roll(20) != 0 {
        return None;
    }
    let state = dice.state;
    let resource = dice.any(state.resources.values())?;
    let damage = Damage {
        refuses_login: dice.flip(),
        lacks_settings: false,
    };
    let process = resource.healthy_process()?.id;
    Some(Command::Resource(
        resource.key.clone(),
        ResourceCommand::Inspected { process, damage },
    ))
}

fn fetch(dice: &mut Dice<'_>) -> Option<Command> {
    let (app, repository) = dice.any(&dice.state.repositories)?;
    let mut branches = repository.branches.iter();
    let (branch, request) = branches.find_map(|it| Some((it.0.clone(), it.1.fetch_request?)))?;
    let change = match &repository.remote {
        Some(remote) if remote.host_key.is_none() => GitChange::PinHostKey(Remote {
            host_key: Some("ssh-ed25519 AAAA".to_owned()),
            ..remote.clone()
        }),
        _ => {
            let result = dice
                .flip()
                .then(|| sources::commit(dice))
                .ok_or_else(|| "refused".to_owned());
            GitChange::Fetched {
                branch,
                request,
                result,
            }
        }
    };
    Some(Command::Git(app.clone(), Box::new(change)))
}

fn sync_pulls(dice: &mut Dice<'_>) -> Option<Command> {
    previews::of_app(dice.state, &dice.key.app).filter(|_| dice.roll(6) == 0)?;
    let number = u64::from(1 + dice.roll(2));
    let head = Head {
        branch: BranchName::parse("next").unwrap(),
        commit: sources::commit(dice),
        title: String::new(),
    };
    let command = match dice.roll(4) {
        0 => PreviewCommand::ForgeFailed(dice.flip().then(|| "refused".to_owned())),
        1 => PreviewCommand::Sync {
            open: BTreeMap::new(),
            closed: vec![number],
        },
        _ => PreviewCommand::Sync {
            open: [(number, head)].into(),
            closed: Vec::new(),
        },
    };
    Some(Command::Preview(dice.app(), Box::new(command)))
}

fn report_pull(dice: &mut Dice<'_>) -> Option<Command> {
    dice.state.apps.iter().find_map(|(name, app)| {
        app.previews
            .as_ref()?
            .pulls
            .iter()
            .find_map(|(number, pull)| {
                let (status, _) = previews::pull_status(dice.state, name, *number, pull);
                let reported = Reported {
                    commit: pull.head.commit.clone(),
                    status,
                    comment: 1,
                };
                let is_new = pull.reported.as_ref() != Some(&reported);
                is_new.then(|| {
                    Command::Preview(
                        name.clone(),
                        Box::new(PreviewCommand::Reported(*number, reported)),
                    )
                })
            })
    })
}

/// A value that is sealed with the current key ends with the id of that.
fn reseal(dice: &mut Dice<'_>) -> Option<Command> {
    let key = dice.state.trust.keys?.sealing.to_be_bytes();
    let old = dice
        .state
        .sealed_values()
        .into_iter()
        .filter(|it| !it.ends_with(&key));
    let values = BTreeMap::from_iter(old.map(|it| (it.clone(), [&it[..1], &key].concat().into())));
    (!values.is_empty()).then(|| Rotation::Reseal(values).into())
}

fn tokens(dice: &mut Dice<'_>) -> Option<Command> {
    let (id, token) = dice.any(&dice.state.team.tokens)?;
    if token.needs_expiry_notice(dice.now) {
        return Some(TokenChange::ReportExpiring.into());
    }
    let is_used = token.is_valid(dice.now) && token.last_used.is_none();
    is_used.then(|| TokenChange::RecordUse(vec![id.clone()]).into())
}

fn deliver(dice: &mut Dice<'_>) -> Option<Command> {
    let (id, channel) = dice
        .any(&dice.state.team.channels)
        .filter(|_| dice.roll(8) == 0)?;
    let progress = Progress {
        event: dice.state.next_event - 1,
        ..channel.progress.clone()
    };
    Some(Command::from(ChannelChange::RecordDelivery {
        id: id.clone(),
        expected_revision: channel.revision,
        result: dice
            .flip()
            .then_some(progress)
            .ok_or_else(|| "refused".into()),
    }))
}

fn beat(dice: &mut Dice<'_>) -> Option<Command> {
    let heartbeat = dice.state.team.heartbeat.as_ref()?;
    let failure = heartbeat.failure.is_none().then(|| "refused".to_owned());
    (dice.roll(8) == 0).then(|| ProblemChange::RecordHeartbeat { failure }.into())
}

fn pack_audit(dice: &mut Dice<'_>) -> Option<Command> {
    let tail = &dice.state.audit.tail;
    let (first, last) = (tail.get_min()?.0, tail.get_max()?.0);
    Some(Command::PackAudit(Segment {
        first,
        last,
        until: dice.now,
        packed: [1].into(),
    }))
}

fn membership(dice: &mut Dice<'_>) -> Option<Command> {
    let node = dice
        .any(dice.state.nodes.values())
        .filter(|_| dice.roll(60) == 0)?;
    let news = match dice.roll(3) {
        _ if node.unreachable_since.is_some() => NodeChange::Unreachable(false),
        0 => NodeChange::Unreachable(true),
        1 => NodeChange::Duplicate {
            boot: "b".to_owned(),
        },
        _ => NodeChange::Address(format!("{}:{}", node.host(), 7_400 + dice.roll(3))),
    };
    Some(change(node.id, news))
}
