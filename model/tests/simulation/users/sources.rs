//! Commands for Git repositories and previews.

use fleet_model::{
    Command,
    app::preview::{Forge, ForgeKind, Settings},
    build::git::{Action, BranchName, CommitId, Remote},
    command::{GitChange, PreviewCommand},
};

use crate::simulation::dice::Dice;

pub fn commit(dice: &mut Dice<'_>) -> CommitId {
    CommitId::parse(&dice.digest().as_str()[..40]).unwrap()
}

pub fn git(dice: &mut Dice<'_>) -> Option<Command> {
    let branch = BranchName::parse(dice.word(&["main", "next"])).unwrap();
    let name = dice.key.name.clone();
    let change = match dice.roll(12) {
        0..3 => GitChange::Track(
            name,
            branch,
            dice.any([Action::Build, Action::Load, Action::Deploy])?,
        ),
        3 => GitChange::Untrack(name),
        4..7 => GitChange::SetRemote(Remote {
            url: "ssh://git@forge.example.org/shop.git".to_owned(),
            host_key: None,
        }),
        7 => GitChange::UnsetRemote,
        8 => GitChange::RotateKey,
        9 => GitChange::RotateSecret,
        _ => GitChange::RequestFetch(branch),
    };
    Some(Command::Git(dice.app(), Box::new(change)))
}

pub fn preview(dice: &mut Dice<'_>) -> Option<Command> {
    let (state, app, source) = (dice.state, dice.app(), dice.key.name.clone());
    let previews = state.apps.get(&app)?.previews.as_ref();
    let existing = state
        .environments_of(&app)
        .filter(|it| it.preview.is_some());
    let command = match (dice.roll(12), previews) {
        (0 | 1, _) => PreviewCommand::Rehearse {
            source,
            reference: dice.build()?,
        },
        (2, _) | (_, None) => PreviewCommand::Enable(Settings {
            template: dice.flip().then(|| source.clone()),
            data: (dice.roll(3) == 0).then_some(source),
            limit: 2,
            memory_bytes: 1 << 30,
            urls: ("http://*".to_owned(), "https://*".to_owned()),
            forge: Some(Forge {
                kind: ForgeKind::Gitea,
                url: "https://forge.example.org/shop".to_owned(),
                sealed_token: [5].into(),
                allows_private: false,
            }),
            ..Settings::default()
        }),
        (3, _) => PreviewCommand::Disable,
        (4 | 5, _) => PreviewCommand::Create("demo".to_owned()),
        (6, _) => PreviewCommand::Destroy(dice.any(existing)?.key.name.clone()),
        (7, Some(previews)) => PreviewCommand::Reset(*dice.any(previews.pulls.keys())?),
        _ => PreviewCommand::RequestSync,
    };
    Some(Command::Preview(dice.app(), Box::new(command)))
}
