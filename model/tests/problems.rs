//! The list of problems, from a condition to the messages of a channel.

use fleet_model::{
    State,
    command::{ChannelChange, ProblemChange},
    history::{
        Collector, Metric, series_prefix,
        visits::{Traffic, Visits},
    },
    plan::plan,
    process::frontend::Phase,
    rules::notifications::{self, Notification},
    status::{
        Problem, ProblemKind as Kind, Severity,
        problems::{Observed, Tracker},
    },
    team::{
        Scope,
        channel::{Channel, Format, Progress, Topic},
        problem::Key,
    },
    time::Millis,
};

use crate::common::{Fleet, app, count, drain, environment, prod, service};

/// A cluster with its leader's memory, and a default channel.
struct Watched {
    fleet: Fleet,
    tracker: Tracker,
    visits: Visits,
    /// What the leader finds in addition to the conditions of the state.
    injected: Vec<Problem>,
    /// The answers in each interval.
    traffic: Traffic,
    scope: Scope,
    progress: Progress,
    sent: Vec<Notification>,
    commands: usize,
}

fn channel(scope: Scope) -> Channel {
    Channel {
        format: Format::Webhook,
        target: String::new(),
        secret: Vec::new(),
        scope,
        topics: Topic::DEFAULTS.into(),
        allows_private: false,
        progress: Progress::default(),
        failure: None,
        revision: 0,
    }
}

impl Watched {
    fn new() -> Self {
        let mut fleet = Fleet::new(2, &[("web", count(2, |_| {}))]);
        fleet.commit(ChannelChange::Add("id".into(), channel(Scope::CLUSTER)).into());
        Self {
            progress: fleet.checked.state.team.channels["id"].progress.clone(),
            fleet,
            tracker: Tracker::default(),
            visits: Visits::default(),
            injected: Vec::new(),
            traffic: Traffic::default(),
            scope: Scope::CLUSTER,
            sent: Vec::new(),
            commands: 0,
        }
    }

    fn state(&self) -> &State {
        &self.fleet.checked.state
    }

    fn observe<T>(&self, evaluate: impl FnOnce(Observed<'_>) -> T) -> T {
        evaluate(Observed {
            nodes: &self.injected,
            is_leader: true,
            waiting: &plan(self.state(), &self.fleet.observations, self.fleet.now).waiting,
            observations: &self.fleet.observations,
            visits: &self.visits,
        })
    }

    fn listed(&self, kind: Kind) -> Option<Problem> {
        let all = self.observe(|it| self.tracker.list(self.state(), it, self.fleet.now));
        all.into_iter().find(|it| it.kind == kind)
    }

    /// Returns the titles of the messages within this time.
    fn pass(&mut self, seconds: u64) -> Vec<String> {
        let known = self.sent.len();
        for _ in 0..seconds / 5 {
            self.fleet.advance(5);
            let (now, mut tracker) = (self.fleet.now, self.tracker.clone());
            if self.traffic.requests > 0 {
                self.visits
                    .record(&prod(), &service("web"), now, self.traffic);
            }
            if let Some(change) = self.observe(|it| tracker.update(self.state(), it, now)) {
                self.fleet.commit(change.into());
                self.commands += 1;
            }
            self.tracker = tracker;
            let (state, channel) = (&self.fleet.checked.state, channel(self.scope.clone()));
            self.sent.extend(std::iter::from_fn(|| {
                notifications::next(state, &channel, &mut self.progress, now)
            }));
        }
        self.sent[known..]
            .iter()
            .map(|it| it.title.clone())
            .collect()
    }

    fn change_leader(&mut self) {
        (self.tracker, self.visits) = Default::default();
        self.fleet.observations.since = self.fleet.now;
    }

    fn set_phase(&mut self, phase: Phase) {
        let all = self.state().frontends.keys().copied();
        self.fleet.unhealthy = all.filter(|_| phase == Phase::Unhealthy).collect();
        self.fleet.settle();
    }

    fn inject(&mut self, kind: Kind, subject: &str) -> Key {
        let problem = Problem {
            node: kind.is_of_node().then(|| self.fleet.node(1)),
            environment: kind.is_of_environment().then(prod),
            subject: subject.to_owned(),
            ..Problem::of_cluster(kind, "a secret")
        };
        self.injected.push(problem);
        self.pass(5);
        self.injected[self.injected.len() - 1].key()
    }

    fn lose_node(&mut self) -> String {
        let name = self.state().nodes[&self.fleet.node(1)].name.clone();
        self.inject(Kind::AgentLost, &name);
        name
    }
}

const NOTHING: [&str; 0] = [];

#[test]
fn every_kind_is_listed_sent_once_across_a_change_of_leader_and_ends() {
    let manual = std::fs::read_to_string("../docs/reference/problems.md").unwrap();
    let guide = std::fs::read_to_string("../docs/guides/troubleshooting.md").unwrap();
    for &kind in Kind::ALL {
        let mut it = Watched::new();
        it.inject(kind, "x");
        it.pass(kind.delay().0 / 1_000 + 5);
        let listed = it.listed(kind).unwrap();
        let key = listed.key();
        assert_eq!(listed.severity, kind.severity());
        assert_eq!(
            Key::parse(&key.to_string()).ok(),
            Some(key.clone()).filter(|_| kind != Kind::Other)
        );
        let heading = format!(
            "## {}\n",
            key.guide().split_once('#').unwrap().1.replace('-', " ")
        );
        assert!(guide.to_lowercase().contains(&heading), "{heading}");
        assert!(manual.contains(&format!("`{}`", kind.as_str())), "{kind:?}");

        // The new leader has no reports at first.
        it.change_leader();
        let injected = std::mem::take(&mut it.injected);
        it.pass(20);
        it.injected = injected;
        it.pass(60);
        it.injected.clear();
        it.pass(700);
        let sent = Vec::from_iter(it.sent.iter().map(|it| (it.problem.clone(), it.resolved)));
        match kind {
            _ if kind.severity() == Severity::Note => assert_eq!(sent, []),
            _ => assert_eq!(
                sent,
                [(Some(key.clone()), false), (Some(key), true)],
                "{kind:?}"
            ),
        }
        assert!(!format!("{:?}", it.sent).contains("secret"));
    }
}

#[test]
fn an_outage_is_sent_within_a_minute_and_nothing_is_written_without_changes() {
    let mut it = Watched::new();
    assert_eq!((it.pass(300).len(), it.commands), (0, 0));
    it.set_phase(Phase::Unhealthy);
    assert_eq!(it.pass(40), ["web of shop/prod is down"]);
    it.change_leader();
    assert_eq!(it.pass(300), NOTHING);
    let down = it.listed(Kind::Down).unwrap();
    assert!(down.age > Millis::seconds(330), "{down:?}");
    it.set_phase(Phase::Healthy);
    assert_eq!(it.pass(900), ["Resolved: web of shop/prod is down"]);
}

#[test]
fn errors_open_at_half_of_the_requests_and_end_below_a_tenth() {
    let mut it = Watched::new();
    for (errors, seconds, expected) in [
        (8, 120, None),
        (0, 60, None),
        (20, 5, None),
        (0, 60, None),
        (20, 45, Some("Most requests to web of shop/prod fail")),
        (3, 300, None),
        (
            1,
            60,
            Some("Resolved: Most requests to web of shop/prod fail"),
        ),
    ] {
        it.traffic = Traffic {
            requests: 20,
            errors,
            refused: 0,
        };
        assert_eq!(
            it.pass(seconds),
            Vec::from_iter(expected),
            "{errors} errors"
        );
    }
}

#[test]
fn errors_without_further_requests_end_after_ten_minutes() {
    let mut it = Watched::new();
    it.traffic = Traffic {
        requests: 2,
        errors: 2,
        refused: 0,
    };
    assert_eq!(it.pass(60).len(), 1);
    it.traffic = Traffic::default();
    assert_eq!((it.pass(590).len(), it.pass(40).len()), (0, 1));
}

#[test]
fn an_app_that_fails_every_other_minute_sends_four_messages_in_an_hour() {
    let mut it = Watched::new();
    for _ in 0..30 {
        for phase in [Phase::Unhealthy, Phase::Healthy] {
            it.set_phase(phase);
            it.pass(60);
        }
    }
    it.pass(700);
    let resolved = Vec::from_iter(it.sent.iter().map(|it| it.resolved));
    assert_eq!(resolved, [false, true, false, true], "{:?}", it.sent);
}

#[test]
fn a_lost_node_hides_its_effects_from_a_channel_that_hears_of_it() {
    for is_of_app in [false, true] {
        let mut it = Watched::new();
        if is_of_app {
            it.scope = (&app("shop")).into();
        }
        let node = it.lose_node();
        it.inject(Kind::IngressLost, "");
        let kinds = [Kind::ResourceLost, Kind::Down, Kind::Unstable];
        it.injected.extend(kinds.map(|kind| Problem {
            environment: Some(prod()),
            subject: "x".to_owned(),
            ..Problem::of_cluster(kind, "")
        }));
        it.pass(200);
        it.injected.remove(0);
        it.pass(30);
        it.injected.clear();
        it.pass(900);
        let title = match is_of_app {
            true => "x of shop/prod is lost with its node".to_owned(),
            false => format!("Node {node} is lost"),
        };
        let titles = Vec::from_iter(it.sent.iter().map(|it| it.title.clone()));
        assert_eq!(titles, [title.clone(), format!("Resolved: {title}")]);
    }
}

#[test]
fn a_dead_node_with_50_apps_is_one_message() {
    let mut it = Watched::new();
    let node = it.lose_node();
    for (number, kind) in (0..50)
        .flat_map(|it| [Kind::ResourceLost, Kind::Down, Kind::TimerFailed].map(|kind| (it, kind)))
    {
        it.injected.push(Problem {
            environment: Some(environment(&format!("app{number}/prod"))),
            ..Problem::of_cluster(kind, "")
        });
    }
    it.pass(3_600);
    assert_eq!(it.state().team.incidents.len(), 151);
    assert_eq!(
        Vec::from_iter(it.sent.into_iter().map(|it| it.title)),
        [format!("Node {node} is lost")]
    );
}

#[test]
fn the_errors_of_the_ingress_count_in_the_status_and_in_the_history() {
    let it = Watched::new();
    let (state, start) = (it.state(), it.fleet.now);
    let (mut collector, end) = (Collector::new(start), start.plus(Millis::seconds(10)));
    collector.record_traffic(state, start, &[], &[]);
    collector.record_traffic(state, end, &[], &[(prod(), service("web"), 40)]);
    let visits = collector.visits();
    let counted = Vec::from_iter(
        visits
            .of(&prod())
            .map(|(_, it)| it.over(Millis::seconds(10), end)),
    );
    assert_eq!(
        counted,
        [Traffic {
            refused: 0,
            requests: 40,
            errors: 40
        }]
    );
    let batch = collector.tick(state, &[], end).remove(0);
    let errors =
        batch.records[&(series_prefix(state, &prod()) + "web")].gauge(Metric::MillierrorsPerSecond);
    assert_eq!(errors.map(|it| it.max), Some(4_000));
}

#[test]
fn a_node_that_has_long_been_lost_hides_no_new_outage() {
    let mut it = Watched::new();
    it.lose_node();
    it.pass(300);
    it.set_phase(Phase::Unhealthy);
    assert_eq!(it.pass(40), ["web of shop/prod is down"]);
}

#[test]
fn a_muted_problem_stays_listed_and_is_sent_when_the_mute_ends() {
    let mut it = Watched::new();
    let (key, span) = (
        Key::parse("down:shop/prod:web").unwrap(),
        Millis::seconds(100),
    );
    it.fleet.commit(ProblemChange::Mute { key, span }.into());
    it.set_phase(Phase::Unhealthy);
    assert_eq!(it.pass(90), NOTHING);
    assert!(it.listed(Kind::Down).is_some());
    assert_eq!(it.pass(15), ["web of shop/prod is down"]);
    for text in [
        "",
        "gone",
        "down",
        "down:shop:web",
        "down:*/prod:web",
        "agent-lost:a\nb",
    ] {
        assert!(Key::parse(text).is_err(), "{text:?}");
    }
}

#[test]
fn refusals_are_reported_as_an_overload_and_not_as_errors() {
    let mut it = Watched::new();
    it.traffic = Traffic {
        requests: 100,
        errors: 90,
        refused: 90,
    };
    assert_eq!(it.pass(60), ["web of shop/prod is overloaded"]);
    it.traffic = Traffic {
        requests: 5,
        ..Traffic::default()
    };
    assert_eq!(it.pass(120), ["Resolved: web of shop/prod is overloaded"]);
}

#[test]
fn the_remembered_losses_of_nodes_follow_a_change_at_once() {
    let mut it = Watched {
        fleet: Fleet::new(3, &[("web", count(2, |_| {}))]),
        ..Watched::new()
    };
    // The command would need the private network.
    it.fleet.checked.state.cluster.is_protected = true;
    let stops = |it: &Watched| {
        let problem = it.listed(Kind::Unprotected);
        problem.is_some_and(|it| it.detail.contains("web stops and cannot be replaced"))
    };
    it.pass(10);
    assert!(!stops(&it));
    for number in [2, 3] {
        it.fleet.commit(drain(it.fleet.node(number), true));
    }
    it.fleet.settle();
    assert!(stops(&it), "{:?}", it.listed(Kind::Unprotected));
    it.pass(10);
    assert!(stops(&it));
}

#[test]
fn a_large_cluster_is_found_unprotected_within_a_minute_and_protected_at_once() {
    let mut it = Watched {
        fleet: Fleet::new(51, &[("web", count(2, |_| {}))]),
        ..Watched::new()
    };
    it.fleet.checked.state.cluster.is_protected = true;
    let stops = |it: &Watched| {
        let problem = it.listed(Kind::Unprotected);
        problem.is_some_and(|it| it.detail.contains("web stops and cannot be replaced"))
    };
    it.pass(10);
    assert!(!stops(&it));
    for number in 2..=51 {
        it.fleet.commit(drain(it.fleet.node(number), true));
    }
    it.fleet.settle();
    it.pass(60);
    assert!(stops(&it), "{:?}", it.listed(Kind::Unprotected));
    it.fleet.commit(drain(it.fleet.node(2), false));
    assert!(!stops(&it));
}
