//! Which services are cached, and purges.

use fleet_model::{
    Command,
    command::Setting,
    route,
    rules::cache,
    traffic::purge::{MAX_PURGES, Purge},
};

use crate::common::{Fleet, count, prod, web};

#[test]
fn the_manifest_or_the_environment_turns_the_cache_on_and_each_can_turn_it_off() {
    let with = |choice| count(1, |it| it.runtime.cache = choice);
    let mut fleet = Fleet::new(2, &[("web", web())]);
    fleet.load(
        "bbbb222",
        &[
            ("no", with(Some(false))),
            ("web", with(None)),
            ("yes", with(Some(true))),
        ],
    );
    for (setting, expected) in [
        (None, "yes"),
        (Some(true), "web web yes"),
        (Some(false), ""),
    ] {
        if let Some(on) = setting {
            fleet.commit(Command::Set(Setting::Cache(prod(), on)));
        }
        let state = &fleet.checked.state;
        let options = route::environment(state, &prod()).unwrap().options;
        let cached = options.iter().filter(|(_, it)| it.cache);
        let mut names = Vec::from_iter(cached.map(|(it, _)| it.service.as_str()));
        names.sort_unstable();
        assert_eq!(names.join(" "), expected);
        let warns = state
            .loaded
            .keys()
            .any(|it| cache::warning(state, it).is_some());
        assert_eq!(warns, setting == Some(false));
    }
}

#[test]
fn urls_are_read_as_people_copy_them() {
    for (text, host, path) in [
        (
            "https://Shop.example:8443/a?b=c#top",
            "shop.example",
            "/a?b=c",
        ),
        (" shop.example\n", "shop.example", "/"),
        ("http://shop.example?page=2", "shop.example", "/?page=2"),
        ("/café 1%2F", "", "/caf%C3%A9%201%2F"),
        (
            "/go?to=https://other.example/",
            "",
            "/go?to=https://other.example/",
        ),
    ] {
        let expected = Purge::Url {
            host: host.into(),
            path: path.into(),
            is_prefix: false,
        };
        assert_eq!(Purge::url(text, false).unwrap(), expected);
    }
    for text in ["", "/blog/*", &"/".repeat(3_000)] {
        assert!(Purge::url(text, true).is_err(), "{text}");
    }
    assert!(Purge::tag("a,b").is_err());
}

#[test]
fn only_the_last_purges_are_kept_and_a_foreign_host_is_refused() {
    let service = count(1, |it| it.domains = vec!["*.shop.example".to_owned()]);
    let mut fleet = Fleet::new(2, &[("web", service)]);
    let mut purge = |url: &str, times: usize| {
        let version = fleet.checked.state.route_version;
        let purges = vec![Purge::url(url, false).unwrap(); times];
        fleet
            .checked
            .commit(fleet.now, Command::Set(Setting::Purge(prod(), purges)))
            .ok()?;
        assert!(fleet.checked.state.route_version > version);
        let purges = &fleet.checked.state.environments[&prod()].purges;
        Some((purges.count, purges.recent.len()))
    };
    assert_eq!(purge("www.shop.example/a", 1), Some((1, 1)));
    assert_eq!(purge("blog/post", 1), None);
    assert_eq!(purge("/", MAX_PURGES + 1), None);
    assert_eq!(purge("/", MAX_PURGES), Some((101, MAX_PURGES)));
    assert_eq!(purge("/", 0), Some((102, 0)));
}
