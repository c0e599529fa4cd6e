//! The planning of many mirrors. The simulation covers the life of each one.

use fleet_model::{Command, command::ProtectionChange, data::volume::COPY_CAPABILITY, plan::plan};

use crate::{
    common::Fleet,
    volumes::{cluster, deploy, set_capabilities, with_volumes},
};

#[test]
fn many_mirrors_take_turns_to_leave_an_unsuitable_node() {
    let mut fleet = cluster();
    for number in 1..=3 {
        set_capabilities(&mut fleet, number, &[COPY_CAPABILITY]);
    }
    let names = Vec::from_iter((0..24).map(|it| format!("s{it}")));
    let services = names.iter().map(|it| (it.as_str(), with_volumes(1, &[it])));
    deploy(&mut fleet, "bbbb222", &Vec::from_iter(services));
    fleet.commit(Command::Protection(Box::new(ProtectionChange::Set {
        on: true,
    })));
    // A plan begins one mirror.
    for _ in &names {
        let planned = plan(&fleet.checked.state, &fleet.observations, fleet.now);
        planned.commands.into_iter().for_each(|it| fleet.commit(it));
    }
    assert_eq!(fleet.checked.state.mirrors.len(), names.len());

    let on_third = |fleet: &Fleet| {
        let state = &fleet.checked.state;
        let mirrors = state.volumes.keys().filter_map(|it| state.mirror_of(*it));
        mirrors
            .filter(|it| it.node(state).unwrap().id == fleet.node(3))
            .count()
    };
    assert!(on_third(&fleet) > 1);
    set_capabilities(&mut fleet, 3, &[]);
    // Each replacement changes the order of the mirrors, and so their turns.
    fleet.advance(20);
    assert_eq!(on_third(&fleet), 0);
}
