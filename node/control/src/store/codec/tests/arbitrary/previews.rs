//! Generates commands for previews, sleep and canaries.

use fleet_model::{
    Command,
    app::preview::{Forge, ForgeKind, Head, Reported, Settings, Status},
    build::git::{BranchName, CommitId},
    command::{CanaryStep, PreviewCommand, Promotion, Setting},
    data::resource::Password,
    time::Millis,
    traffic::purge::Purge,
};
use proptest::{prelude::*, sample::select};

use super::environment;

pub(super) fn command() -> BoxedStrategy<Command> {
    let (key, commit) = (
        environment("shop", "prod"),
        CommitId::parse(&"a".repeat(40)).unwrap(),
    );
    let forge = Forge {
        kind: ForgeKind::Gitea,
        url: "https://host/a/b".into(),
        sealed_token: [1].into(),
        allows_private: true,
    };
    let head = Head {
        branch: BranchName::of_pull(1),
        commit: commit.clone(),
        title: String::new(),
    };
    let previews = [
        PreviewCommand::Enable(Settings {
            limit: 2,
            memory_bytes: 1 << 30,
            forge: Some(forge),
            ..Default::default()
        }),
        PreviewCommand::Disable,
        PreviewCommand::Create("try".into()),
        PreviewCommand::Rehearse {
            source: key.name.clone(),
            reference: "active".into(),
        },
        PreviewCommand::Sync {
            open: [(1, head)].into(),
            closed: vec![0, 2],
        },
        PreviewCommand::Reported(
            1,
            Reported {
                commit,
                status: Status::Queued,
                comment: 0,
            },
        ),
        PreviewCommand::ForgeFailed(None),
        PreviewCommand::ForgeFailed(Some(String::new())),
        PreviewCommand::Start(1),
    ];
    let mut all = Vec::from(previews.map(|it| Command::Preview(key.app.clone(), it.into())));
    all.extend([None, Some(vec![]), Some(vec![5, 50])].map(|canary| {
        Command::PromoteWith(
            key.clone(),
            Promotion {
                canary,
                ..Default::default()
            },
        )
    }));
    all.extend([
        Command::Canary(key.clone(), CanaryStep::Pause),
        Command::Set(Setting::SignIn(
            key.clone(),
            Some(Password::from_random([1; 16])),
        )),
        Command::Set(Setting::SleepAfter(key.clone(), Millis::seconds(5))),
        Command::Set(Setting::Cache(key.clone(), false)),
        Command::Set(Setting::Purge(
            key.clone(),
            vec![Purge::url("/", true).unwrap(), Purge::tag("a").unwrap()],
        )),
        Command::Sleep(key.clone(), 3),
        Command::Wake(key),
    ]);
    select(all).boxed()
}
