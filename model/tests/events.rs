//! Which app an event belongs to. Format level 1 does not record it.

use fleet_model::{Command, Time, cluster::format::FormatLevel, ids::AppName};

use crate::common::CheckedState;

#[test]
fn events_record_their_app_from_format_level_2() {
    let shop = AppName::parse("shop").unwrap();
    for (level, expected) in [(FormatLevel::V1, None), (FormatLevel::V2, Some(&shop))] {
        let mut cluster = CheckedState::new();
        cluster.state.format = level;
        let app = || shop.clone();
        for command in [
            Command::CreateApp {
                name: "shop".into(),
            },
            Command::SetLocked {
                app: app(),
                on: true,
            },
            Command::SetLocked {
                app: app(),
                on: false,
            },
            Command::DeleteApp { app: app() },
        ] {
            cluster.commit(Time(1), command).unwrap();
            let (_, event) = cluster.state.events.get_max().unwrap();
            assert_eq!(event.app_name(), expected, "{event:?}");
        }
    }
}
