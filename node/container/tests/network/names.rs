//! `/etc/resolv.conf` and `/etc/hosts`.
//!
//! The argument of `resolv_conf` is whether the container uses the host's network. `maintain`
//! returns the status line of the container network.

use std::fs;

use fleet_container::network::{hosts, maintain, resolv_conf};

use crate::harness::{AUTOMATIC_RANGE, isolated, sh};

#[test]
fn containers_get_only_name_servers_and_hosts_that_they_can_reach() {
    isolated(|| {
        sh("mkdir -p /run/systemd/resolve; mount -t tmpfs tmpfs /etc");
        let stub = "nameserver 127.0.0.53\nsearch stub.test\n";
        fs::write("/etc/resolv.conf", stub).unwrap();
        assert_eq!(resolv_conf(true), stub);
        assert_eq!(resolv_conf(false), "search stub.test\n");
        assert!(maintain(&AUTOMATIC_RANGE).unwrap().contains("no DNS"));

        let upstream = "nameserver 192.0.2.53\nsearch upstream.test\n";
        fs::write("/run/systemd/resolve/resolv.conf", upstream).unwrap();
        assert_eq!(resolv_conf(false), upstream);
        assert_eq!(
            maintain(&AUTOMATIC_RANGE).unwrap(),
            "10.231.0.0/16, masqueraded"
        );

        let mixed = "\u{feff}nameserver\t192.0.2.2 # first\r\n;nameserver 192.0.2.3\r\n\
                     nameserver fe80::1%eth0\r\nnameserver 2001:db8::1\r\noptions ndots:2";
        fs::write("/etc/resolv.conf", mixed).unwrap();
        assert_eq!(
            resolv_conf(false),
            "nameserver 192.0.2.2\noptions ndots:2\n"
        );

        let machine = "127.0.1.1 node\n192.0.2.7\tdb db.test\n192.0.2.8 web\nff02::1 all\n";
        fs::write("/etc/hosts", machine).unwrap();
        assert_eq!(
            hosts("web", Some([10, 231, 0, 1].into()), &[]),
            "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n\
             10.231.0.1 web\n192.0.2.7 db db.test\n"
        );
        assert!(hosts("web", None, &[]).contains("127.0.0.1 web\n"));
    });
}
