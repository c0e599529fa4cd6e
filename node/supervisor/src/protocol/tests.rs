//! The stable encoding of the supervisor's messages and files, and the validation of specs. The
//! expected bytes were produced by prost from the `.proto` file of an earlier version of fleet.
#![allow(clippy::unwrap_used)]

use std::fmt::Debug;

use fleet_model::Time;

use super::*;
use crate::{
    Cgroups, EventKind, Landlock, Limits, Phase, PortRedirect, ProcessExit, Restart, Sandbox, User,
    record::{LeaseRecord, ListenerList, ListenerRecord, Record},
};

const USER: Option<User> = Some(User { uid: 7, gid: 8 });
const FIVE_SECONDS: Duration = Duration::from_secs(5);

#[track_caller]
fn check<T: Wire + Debug + PartialEq>(value: &T, hex: &str) {
    let bytes = value.encode();
    let encoded: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(encoded, hex);
    assert_eq!(&T::decode(&bytes).unwrap(), value);
}

fn id() -> ProcessId {
    ProcessId::parse("f-1").unwrap()
}

fn minimal_spec() -> ProcessSpec {
    ProcessSpec::new(id(), vec!["true".into()])
}

fn full_spec() -> ProcessSpec {
    ProcessSpec {
        argv: vec!["sleep".into(), "1".into()],
        env: [("A".into(), String::new()), ("PORT".into(), "8000".into())].into(),
        cwd: "/srv".into(),
        user: USER,
        limits: Limits {
            memory_bytes: Some(1 << 20),
            cpu_millicores: Some(500),
            pids: Some(20),
            open_files: Some(64),
            cpu_weight: Some(1000),
            oom_score: 0,
        },
        restart: Restart::Always,
        listeners: vec!["http".into()],
        sandbox: Sandbox {
            no_new_privs: true,
            seccomp: true,
            landlock: Some(Landlock {
                read: vec!["/etc".into()],
                execute: vec!["/usr".into()],
                write: vec!["/tmp".into()],
                bind_tcp: vec![8000, 80],
            }),
        },
        notify: true,
        retire_grace: Some(FIVE_SECONDS),
        singleton: true,
        port_redirects: vec![PortRedirect {
            from: 80,
            to: 8000,
            protocol: fleet_model::port::Protocol::Tcp,
        }],
        ..minimal_spec()
    }
}

fn process() -> ProcessInfo {
    ProcessInfo {
        id: id(),
        phase: Phase::BackingOff,
        ready: true,
        pid: Some(42),
        starts: 2,
        started_at: Some(Time(1000)),
        exit: Some(ProcessExit {
            code: Some(0),
            signal: Some(9),
            out_of_memory: true,
            at: Time(2000),
            output: vec!["bye".into()],
            lease_expired: true,
            node_out_of_memory: false,
        }),
        spec_hash: vec![1, 2],
        user: USER,
        adopted: true,
        claims: Vec::new(),
    }
}

#[test]
fn specs_have_a_stable_encoding() {
    check(
        &minimal_spec(),
        "0a03662d3112047472756522012f32004a0058b0ea0160e0d403",
    );
    check(
        &full_spec(),
        "0a03662d311205736c6565701201311a030a01411a0c0a04504f525412043830303022042f7372762a04\
         08071008320e0880804010f4031814204028e80738014204687474704a1d080110011a170a042f657463\
         12042f7573721a042f746d702203c03e50500158b0ea0160e0d40380050188058827920505085010c03e",
    );
}

#[test]
fn calls_have_a_stable_encoding() {
    let call = |request| Call { number: 1, request };
    let (name, grace) = (|| "http".to_owned(), FIVE_SECONDS);
    check(&call(Request::Ping), "08011200");
    check(
        &call(Request::Listen {
            name: name(),
            address: "127.0.0.1:80".into(),
        }),
        "08011a140a0468747470120c3132372e302e302e313a3830",
    );
    check(
        &call(Request::Start {
            spec: minimal_spec(),
        }),
        "0801221c0a1a0a03662d3112047472756522012f32004a0058b0ea0160e0d403",
    );
    check(
        &call(Request::Replace {
            old: id(),
            spec: minimal_spec(),
        }),
        "08012a210a03662d31121a0a03662d3112047472756522012f32004a0058b0ea0160e0d403",
    );
    check(&call(Request::List), "08013200");
    check(
        &call(Request::Stop { id: id(), grace }),
        "08013a080a03662d31108827",
    );
    check(
        &call(Request::Forget {
            id: id(),
            keep_logs: true,
        }),
        "080142080a03662d31800501",
    );
    check(&call(Request::Watch), "08014a00");
    check(
        &call(Request::Usage { ids: vec![id()] }),
        "08015a050a03662d31",
    );
    check(&call(Request::ShutDown { grace }), "08016203088827");
    check(
        &call(Request::Renew {
            until_boot_ms: 9,
            fenced: Vec::new(),
        }),
        "08018205020809",
    );
    check(
        &call(Request::CloseListener { name: name() }),
        "08018a05060a0468747470",
    );
}

#[test]
fn replies_and_events_have_a_stable_encoding() {
    let reply = |response| {
        Frame::Reply(Reply {
            number: 1,
            response,
        })
    };
    let refused = Refused {
        errno: Some(2),
        ..refuse(Refusal::LeaseExpired, "no")
    };
    let version = Version {
        version: "1.0".into(),
        pid: 42,
        capabilities: Capabilities {
            root: true,
            cgroups: Cgroups::Unified,
            memory_limit: true,
            cpu_limit: true,
            pids_limit: true,
            tree_kill: true,
            landlock_abi: 6,
            seccomp: true,
            own_uids: true,
            user_namespaces: true,
            exit_status_after_adoption: true,
            port_redirect: true,
            claims: false,
            fences: false,
            cgroup_problem: "none".into(),
        },
    };
    let usages = vec![Usage {
        id: id(),
        cpu_usec: 1,
        memory_bytes: 2,
        pids: 3,
        oom_kills: 4,
    }];
    let event = ProcessEvent {
        kind: EventKind::Restarting,
        process: process(),
        restart_in: FIVE_SECONDS,
    };
    check(
        &reply(Response::Refused(refused)),
        "0a0c08011208085012026e6f1802",
    );
    check(
        &reply(Response::Pong(version)),
        "0a2b08011a270a03312e30102a1a1e0801100218012001280130013806400148015001580162046e6f6e\
         656801",
    );
    check(
        &reply(Response::Listening {
            address: "127.0.0.1:80".into(),
        }),
        "0a120801220e0a0c3132372e302e302e313a3830",
    );
    check(
        &reply(Response::Process(process())),
        "0a3308012a2f0a03662d3110051801202a280230e8073a1108001009180120d00f2a0362796580050142\
         0201024a04080710085001",
    );
    check(
        &reply(Response::Processes {
            processes: vec![process()],
        }),
        "0a35080132310a2f0a03662d3110051801202a280230e8073a1108001009180120d00f2a036279658005\
         01420201024a04080710085001",
    );
    check(&reply(Response::Done), "0a0408013a00");
    check(
        &reply(Response::Usages { usages }),
        "0a1308014a0f0a0d0a03662d311001180220032804",
    );
    check(
        &Frame::Event(event),
        "12360804122f0a03662d3110051801202a280230e8073a1108001009180120d00f2a0362796580050142\
         0201024a04080710085001188827",
    );
}

#[test]
fn files_have_a_stable_encoding() {
    let record = Record {
        version: 1,
        spec: minimal_spec(),
        spec_hash: vec![1, 2],
        boot_id: "boot".into(),
        pid: 42,
        start_ticks: 77,
        cgroups: vec!["cg".into()],
        phase: Phase::Stopping,
        ready: true,
        starts: 2,
        started_at: Some(Time(1000)),
        exit: process().exit,
        replaces: ProcessId::parse("f-0").ok(),
        stopping: true,
        retired: true,
    };
    let listeners = ListenerList {
        version: 1,
        listeners: vec![ListenerRecord {
            name: "http".into(),
            requested: "127.0.0.1:0".into(),
            bound: "127.0.0.1:80".into(),
        }],
    };
    let lease = LeaseRecord {
        fenced: Vec::new(),
        boot_id: "boot".into(),
        until_boot_ms: 9,
    };
    check(
        &record,
        "0801121a0a03662d3112047472756522012f32004a0058b0ea0160e0d4031a0201022204626f6f74282a\
         304d3a02636740034801500258e807621108001009180120d00f2a036279658005016a03662d30700178\
         01",
    );
    check(
        &listeners,
        "080112210a0468747470120b3132372e302e302e313a301a0c3132372e302e302e313a3830",
    );
    check(&lease, "0a04626f6f741009");
}

#[test]
fn invalid_specs_are_rejected() {
    type Change = fn(&mut ProcessSpec);
    let cases: [(&str, Change); 6] = [
        ("no program", |s| s.argv.clear()),
        ("empty program", |s| s.argv[0].clear()),
        ("NUL in argument", |s| s.argv[1] = "a\0b".into()),
        ("empty name", |s| {
            drop(s.env.insert(String::new(), "x".into()))
        }),
        ("name with =", |s| {
            drop(s.env.insert("A=B".into(), "x".into()))
        }),
        ("relative cwd", |s| s.cwd = "x".into()),
    ];
    assert!(full_spec().validate().is_ok());
    for (name, change) in cases {
        let mut spec = full_spec();
        change(&mut spec);
        assert!(spec.validate().is_err(), "{name}");
    }
    // In protobuf, the last occurrence of a field wins. These set the id to "../x", and the
    // redirected port to 70,000.
    for field in [&b"\x0a\x04../x"[..], b"\x92\x05\x04\x08\xf0\xa2\x04"] {
        let bytes = [&full_spec().encode(), field].concat();
        let error = ProcessSpec::decode(&bytes).unwrap_err().to_string();
        assert!(error.contains("cannot be"), "{error}");
    }
}
