//! Generates commands for Git branches and remotes.

use fleet_model::{
    Command,
    build::git::{Action, BranchName, Commit, CommitId, Push, Remote},
    command::GitChange,
    ids::BuildId,
};
use proptest::{prelude::*, sample::select};

use super::environment;

pub(super) fn command() -> BoxedStrategy<Command> {
    let key = environment("shop", "prod");
    let branch = || BranchName::parse("main").unwrap();
    let id = |digit: &str| CommitId::parse(&digit.repeat(40)).unwrap();
    let remote = |key| Remote::parse("git@host:shop", key).unwrap();
    let push = Push {
        commit: Commit {
            id: id("a"),
            ancestors: vec![id("b")],
        },
        user: "ada@home".into(),
        builds: [(key.name.clone(), BuildId::from_index(5))].into(),
    };
    let update = |expected, push| GitChange::Update {
        branch: branch(),
        expected,
        push,
    };
    let fetched = |result| GitChange::Fetched {
        branch: branch(),
        request: 7,
        result,
    };
    let changes = vec![
        GitChange::Track(key.name.clone(), branch(), Action::Load),
        GitChange::Untrack(key.name.clone()),
        GitChange::SetRemote(remote("")),
        GitChange::UnsetRemote,
        GitChange::PinHostKey(remote("ssh-ed25519 AAAA")),
        GitChange::RotateKey,
        GitChange::RotateSecret,
        update(None, Some(push)),
        update(Some(id("a")), None),
        GitChange::RequestFetch(branch()),
        fetched(Ok(id("c"))),
        fetched(Err("refused".to_owned())),
        GitChange::UpdateBranch(branch()),
        GitChange::Start(key.name.clone()),
    ];
    select(changes)
        .prop_map(move |change| Command::Git(key.app.clone(), Box::new(change)))
        .boxed()
}
