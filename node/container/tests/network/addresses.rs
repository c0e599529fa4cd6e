//! The IP range of the container network, the allocation of addresses from it, and the MTU.

use std::collections::BTreeSet;
use std::thread;

use fleet_container::network::{Error, Settings, attach, maintain};

use crate::harness::{AUTOMATIC_RANGE, Namespace, isolated, sh, wait_until_no_container_is_left};

fn range(text: &str) -> Settings {
    let range = Some(text.to_owned());
    Settings {
        range,
        ..Settings::default()
    }
}

#[test]
fn concurrent_containers_get_distinct_addresses_and_release_them() {
    isolated(|| {
        let attach = |container: &Namespace| attach(&range("10.9.0.0/28"), container.pid());
        let containers: [_; 8] = std::array::from_fn(|_| Namespace::new());
        let addresses = thread::scope(|scope| {
            let threads = containers
                .each_ref()
                .map(|c| scope.spawn(move || attach(c)));
            threads.map(|thread| thread.join().unwrap().unwrap())
        });
        assert_eq!(BTreeSet::from(addresses).len(), 8);

        let last = Namespace::new();
        assert!(matches!(attach(&last), Err(Error::RangeFull(_))));
        drop(containers);
        wait_until_no_container_is_left();
        assert!(addresses.contains(&attach(&last).unwrap()));
    });
}

#[test]
fn range_and_mtu_follow_the_routes_of_the_machine() {
    isolated(|| {
        let _router = Namespace::neighbor("wan", "192.0.2");
        sh("ip link set wan mtu 1400
            for to in default 128.0.0.0/1 10.0.0.0/8; do ip route add $to via 192.0.2.2; done");
        // The default range is in 10.0.0.0/8, which now has a route, so 172.29.* is chosen.
        for (settings, prefix) in [
            (AUTOMATIC_RANGE, "172.29."),
            (AUTOMATIC_RANGE, "172.29."),
            (range("10.9.0.0/16"), "10.9."),
        ] {
            let container = Namespace::new();
            let address = attach(&settings, container.pid()).unwrap();
            assert!(address.to_string().starts_with(prefix), "{address}");
            // `maintain` returns a status line that begins with the range.
            assert!(maintain(&settings).unwrap().starts_with(prefix));
            assert!(container.sh("ip link show eth0").contains("mtu 1400"));
        }
    });
}

#[test]
fn unusable_ranges_are_rejected_before_anything_changes() {
    isolated(|| {
        let _router = Namespace::neighbor("wan", "192.0.2");
        let container = Namespace::new();
        let overlap = "overlaps the route to 192.0.2.0/24 on wan";
        for (text, expected) in [
            ("192.0.2.128/25", overlap),
            ("192.0.0.0/16", overlap),
            ("", "is invalid"),
            ("10.0.0.1/24", "is invalid"),
            ("10.0.0.0/31", "is invalid"),
            ("0.0.0.0/0", "is invalid"),
            ("127.1.0.0/16", "is invalid"),
            ("fd00::/64", "is invalid"),
        ] {
            let error = attach(&range(text), container.pid()).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
            assert_eq!(maintain(&range(text)), Err(error.to_string()));
        }
        assert!(!sh("ip link; nft list ruleset").contains("fleet"));
    });
}
