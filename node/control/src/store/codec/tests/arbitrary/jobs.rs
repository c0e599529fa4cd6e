//! Generates commands for jobs. Jobs have the same type of id as frontends.

use fleet_model::{
    Command, Time,
    command::JobCommand,
    manifest::{Compute, Run},
    process::job::{JobOptions, JobSpec, Origin, Terminal},
    time::Millis,
};
use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::*,
};

use super::{frontend, key, node, reference, service_name, text};

pub(super) fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        (spec(), reference()).prop_map(|(spec, release)| JobCommand::Run { spec, release }),
        frontend().prop_map(JobCommand::Stop),
        vec((frontend(), node()), 0..3).prop_map(JobCommand::Place),
        vec(frontend(), 0..3).prop_map(JobCommand::Expire),
    ]
    .prop_map(|command| Command::Job(Box::new(command)))
    .boxed()
}

fn spec() -> impl Strategy<Value = Box<JobSpec>> {
    let origin = prop_oneof![
        any::<(bool, Option<(u32, u32)>)>().prop_map(|(detached, size)| Origin::Command {
            detached,
            terminal: size.map(|(rows, columns)| Terminal { rows, columns }),
        }),
        (text(), any::<(Option<u64>, u32)>()).prop_map(|(name, (at, index))| Origin::Timer {
            name,
            scheduled: at.map(Time),
            index,
        }),
    ];
    (key(), service_name(), text(), origin, options()).prop_map(
        |(environment, service, line, origin, options)| {
            Box::new(JobSpec {
                environment,
                service,
                command: Run::Shell(line),
                origin,
                options,
            })
        },
    )
}

fn options() -> impl Strategy<Value = JobOptions> {
    let pairs = || btree_map(text(), text(), 0..2);
    let resources = |(cpu_millicores, memory_bytes)| Compute {
        cpu_millicores,
        memory_bytes,
        gpus: None,
    };
    let numbers = any::<([(Option<u32>, Option<u64>); 2], Option<u64>, [bool; 3])>();
    (pairs(), option::of(pairs()), option::of(node()), numbers).prop_map(
        move |(variables, node_selector, node, (sizes, timeout, flags))| JobOptions {
            variables,
            requests: resources(sizes[0]),
            limits: resources(sizes[1]),
            node_selector,
            node,
            timeout: timeout.map(Millis),
            expand_variables: flags[0],
            skip_entrypoint: flags[1],
            is_release_command: flags[0],
            singleton: flags[2],
        },
    )
}
