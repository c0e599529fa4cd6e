//! Outbound traffic and isolation in combination with the rules of other firewalls. `maintain`
//! installs or repairs fleet's rules. The names of the machine's interfaces to containers start
//! with `vfleet`.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, UdpSocket};
use std::process::{Command, Stdio};
use std::{fs, thread};

use fleet_container::network::{attach, cleanup, maintain};

use crate::harness::{
    AUTOMATIC_RANGE, Namespace, isolated, isolated_cases, sh, try_sh, wait_until,
    wait_until_no_container_is_left,
};

/// For each firewall: its name, a script that loads its rules from scratch, and the command that
/// lists them.
const FIREWALLS: [(&str, &str, &str); 7] = [
    ("none", "true", "nft list ruleset"),
    (
        "nftables with a drop policy",
        "nft 'table inet filter {
            set ports { type inet_service; elements = { 22 }; }
            chain forward { type filter hook forward priority 0; policy drop; tcp dport @ports accept; }
         }'",
        "nft list ruleset",
    ),
    (
        "like firewalld",
        "nft 'table inet zones {
            chain public { reject with icmpx admin-prohibited; }
            chain forward {
                type filter hook forward priority 10; ct state established accept; jump public
            }
         }'",
        "nft list ruleset",
    ),
    (
        "like ufw",
        "iptables-nft -P INPUT DROP; iptables-nft -P FORWARD DROP; iptables-nft -N before
         iptables-nft -A before -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
         iptables-nft -A FORWARD -j before",
        "iptables-nft -S",
    ),
    (
        "like Docker",
        "echo 1 >/proc/sys/net/ipv4/ip_forward; iptables-nft -P FORWARD DROP
         iptables-nft -N DOCKER-USER; iptables-nft -A FORWARD -j DOCKER-USER
         iptables-nft -t nat -A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE",
        "iptables-nft -S; iptables-nft -t nat -S",
    ),
    (
        "iptables with a final reject",
        "iptables-nft -A FORWARD -m comment --comment last -j REJECT",
        "iptables-nft -S",
    ),
    (
        "iptables-legacy",
        "iptables-legacy -F; iptables-legacy -P FORWARD DROP",
        "iptables-legacy -S",
    ),
];

#[test]
fn containers_have_outbound_but_no_inbound_access_with_every_firewall() {
    isolated_cases(&FIREWALLS, |(name, load, list)| {
        println!("{name}");
        if let Err(reason) = try_sh(list) {
            return fleet_testing::skip(format!("{name}: {reason}"));
        }
        let (peer, lan) = (peer(), Namespace::neighbor("lan", "198.51.100"));
        sh(load);
        let state = || {
            sh(&format!(
                "{list}; grep . /proc/sys/net/ipv4/conf/*/forwarding"
            ))
        };
        let original = state();
        maintain(&AUTOMATIC_RANGE).unwrap();
        assert_eq!(state(), original, "changed without a container");

        let (container, address) = container();
        let (other, _) = self::container();
        let check = || {
            assert_reaches_peer(&container);
            assert!(!datagram_arrives(&peer, &container, &address));
            assert!(!datagram_arrives(&other, &container, &address));
            assert!(!datagram_arrives(&peer, &lan, "198.51.100.2"));
            assert!(sh(list).contains("vfleet"));
        };
        check();
        let rules = sh(list);
        maintain(&AUTOMATIC_RANGE).unwrap();
        assert_eq!(sh(list), rules);

        sh(&format!("nft flush ruleset; {load}"));
        maintain(&AUTOMATIC_RANGE).unwrap();
        check();

        drop((container, other));
        wait_until_no_container_is_left();
        cleanup();
        assert_eq!(state(), original);
        assert!(!sh("nft list ruleset").contains("fleet"));
    });
}

#[test]
fn the_machine_routes_for_others_only_when_the_operator_enables_it() {
    isolated(|| {
        let (container, address) = container();
        maintain(&AUTOMATIC_RANGE).unwrap();
        let (peer, lan) = (peer(), Namespace::neighbor("lan", "198.51.100"));
        for ip_forward in [0, 1, 0] {
            sh(&format!("echo {ip_forward} >/proc/sys/net/ipv4/ip_forward"));
            maintain(&AUTOMATIC_RANGE).unwrap();
            assert_reaches_peer(&container);
            let routes = || datagram_arrives(&peer, &lan, "198.51.100.2");
            match ip_forward {
                0 => assert!(!routes()),
                _ => wait_until("the machine routes", routes),
            }
            assert!(!datagram_arrives(&peer, &container, &address));
        }
        cleanup();
        assert_reaches_peer(&container);

        drop(container);
        wait_until_no_container_is_left();
        maintain(&AUTOMATIC_RANGE).unwrap();
        assert_eq!(sh("nft list ruleset"), "");
        assert!(!datagram_arrives(&peer, &lan, "198.51.100.2"));
    });
}

#[test]
fn a_deny_list_of_the_operator_applies_to_containers() {
    isolated(|| {
        let (_peer, lan) = (peer(), Namespace::neighbor("lan", "198.51.100"));
        sh("iptables-nft -A FORWARD -d 198.51.100.2 -j DROP");
        let (container, _) = container();
        assert_reaches_peer(&container);
        assert!(!datagram_arrives(&container, &lan, "198.51.100.2"));
    });
}

#[test]
fn maintenance_starts_no_process_while_nothing_changes() {
    isolated(|| {
        sh("iptables-nft -P FORWARD DROP");
        let _container = container();
        sh("iptables-nft-save | iptables-nft-restore; nft flush chain inet fleet postrouting");
        // The first call repairs the ruleset, and the second verifies the repaired ruleset.
        maintain(&AUTOMATIC_RANGE).unwrap();
        assert!(sh("nft list ruleset").contains("masquerade"));
        assert_eq!(sh("iptables-nft -S").matches("vfleet+").count(), 2);
        maintain(&AUTOMATIC_RANGE).unwrap();

        // This counter (`cminflt`) grows with every child process that has run.
        let page_faults_of_children = || {
            let stat = fs::read_to_string("/proc/self/stat").unwrap();
            stat.split(' ').nth(10).unwrap().to_owned()
        };
        let before = page_faults_of_children();
        maintain(&AUTOMATIC_RANGE).unwrap();
        assert_eq!(page_faults_of_children(), before);
    });
}

#[test]
fn a_chain_that_cannot_be_changed_is_reported() {
    isolated(|| {
        let _container = container();
        let mut owner = Command::new("/usr/sbin/nft");
        owner.arg("--interactive").stdin(Stdio::piped());
        // nft writes a history file to its home directory.
        let mut owner = owner.env("HOME", "/run").spawn().unwrap();
        let chain = "chain guard { type filter hook forward priority 0; policy drop; }";
        let table = format!("add table inet locked {{ flags owner; {chain}; }}");
        writeln!(owner.stdin.as_ref().unwrap(), "{table}").unwrap();
        wait_until("it is loaded", || sh("nft list chains").contains("guard"));
        let error = maintain(&AUTOMATIC_RANGE).unwrap_err();
        assert!(error.contains("`inet locked guard`"), "{error}");

        owner.wait().unwrap();
        wait_until("the error clears", || maintain(&AUTOMATIC_RANGE).is_ok());
    });
}

/// Only reads the rules, because a test must never contact a metadata address.
#[test]
fn link_local_addresses_are_rejected_unless_the_node_allows_them() {
    isolated(|| {
        let _denied = container();
        let rules = sh("nft --handle list table inet fleet");
        assert_eq!(rules.matches("iifgroup 26220 jump link_local").count(), 2);
        let position = |text| rules.find(text).unwrap();
        assert!(position("dport 53 return") < position("169.254.0.0/16 reject"));

        let (allowed, mut settings) = (Namespace::new(), AUTOMATIC_RANGE.clone());
        settings.allow_link_local = true;
        let address = attach(&settings, allowed.pid()).unwrap();
        let denied = sh("ip -oneline link show group 26220");
        assert_eq!(denied.lines().count(), 1);
        assert!(!denied.contains(&format!("vfleet{:08x}", address.to_bits())));
        assert_eq!(sh("nft --handle list table inet fleet"), rules);
    });
}

fn container() -> (Namespace, String) {
    let container = Namespace::new();
    let address = attach(&AUTOMATIC_RANGE, container.pid()).unwrap();
    (container, address.to_string())
}

/// An external host with a DNS server that resolves every name to this host, and an HTTP server
/// that returns the client's address.
fn peer() -> Namespace {
    let peer = Namespace::neighbor("wan", "192.0.2");
    let dns = peer.run(|| UdpSocket::bind("192.0.2.2:53").unwrap());
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((size, client)) = dns.recv_from(&mut query) {
            let one_answer = [0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
            let record = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 192, 0, 2, 2];
            let reply = [&query[..2], &one_answer, &query[12..size], &record].concat();
            dns.send_to(&reply, client).unwrap();
        }
    });
    let http = peer.run(|| TcpListener::bind("192.0.2.2:80").unwrap());
    thread::spawn(move || {
        while let Ok((stream, client)) = http.accept() {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.find(String::is_empty);
            let _ = write!(&stream, "HTTP/1.0 200 OK\r\n\r\n{}", client.ip());
        }
    });
    peer
}

fn assert_reaches_peer(container: &Namespace) {
    let client = container.sh("unshare --mount sh -ec 'mount -t tmpfs tmpfs /etc
        echo nameserver 192.0.2.2 >/etc/resolv.conf
        echo options timeout:10 attempts:5 >>/etc/resolv.conf
        timeout 120 busybox wget -Y off -qO- http://peer.test/'");
    assert_eq!(client, "192.0.2.1", "not masqueraded");
}

/// Whether a datagram arrives. A veth pair normally delivers it before `send_to` returns.
fn datagram_arrives(from: &Namespace, to: &Namespace, address: &str) -> bool {
    let receiver = to.run(|| UdpSocket::bind((address, 0)).unwrap());
    let sender = from.run(|| UdpSocket::bind("0.0.0.0:0").unwrap());
    sender
        .send_to(b"x", receiver.local_addr().unwrap())
        .unwrap();
    receiver.set_nonblocking(true).unwrap();
    receiver.recv(&mut [0]).is_ok()
}
