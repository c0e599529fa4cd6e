//! What the instructions of a Dockerfile can reach.

use crate::harness::{BASE, FIRST_ID, Node, assert_error};
use crate::registry::{Image, response};

#[test]
fn a_step_has_the_ids_and_privileges_of_a_container() {
    let Some(mut node) = Node::new() else { return };
    let built = node.build(&format!(
        "{BASE}RUN cat /proc/self/uid_map /proc/self/gid_map >/ids; chown 5:6 /ids; \
         grep CapBnd /proc/self/status >/caps; unshare -U true 2>/nested; true\n"
    ));
    node.store(&built.unwrap());
    let map = format!("0 {FIRST_ID} 65536");
    assert_eq!(node.sh("cat layers/*/ids | xargs"), format!("{map} {map}"));
    assert_eq!(node.sh("cut -f2 layers/*/caps"), "00000000800405fb");
    assert!(node.sh("cat layers/*/nested").contains("not permitted"));
    let owners = node.sh("stat -c %u:%g layers/*/ids layers/*/caps context/sh");
    assert_eq!(owners, "5:6\n0:0\n0:0");
}

#[test]
fn run_and_add_reach_the_network_but_not_the_loopback_of_the_node() {
    let Some(mut node) = Node::new() else { return };
    Image::default().serve("0.0.0.0:5000", |_, request| {
        match request.contains("/moved") {
            true => response(302, "location: http://127.0.0.1:5000/a\r\n", b""),
            false => response(200, "", b"text"),
        }
    });
    for step in ["ADD URL /a", "RUN wget URL", "RUN --network=host wget URL"] {
        let mut fetch = |url| node.build(&format!("{BASE}{}", step.replace("URL", url)));
        fetch("http://192.0.2.1:5000/a").unwrap();
        assert_error(fetch("http://192.0.2.1:5000/moved"), &["line 3"]);
        assert_error(fetch("http://127.0.0.1:5000/a"), &["line 3"]);
        assert!(node.log().contains("onnection refused"));
    }
    assert!(node.log().contains("--network=host is ignored"));
}

#[test]
fn a_proxy_on_loopback_causes_a_warning() {
    let Some(mut node) = Node::new() else { return };
    let proxy = "http://ann:s3cr3t@localhost:3128/";
    node.spec.args.insert("http_proxy".into(), proxy.into());
    node.build(&format!("{BASE}RUN true")).unwrap();
    assert!(node.log().contains("HTTP_PROXY is on the node's loopback"));
    assert!(!node.log().contains("s3cr3t"));
}

#[test]
fn a_cache_with_other_owners_is_replaced() {
    let Some(mut node) = Node::new() else { return };
    node.build(BASE).unwrap();
    // The cache of 0.2.0.
    node.sh("chown -hR 0:0 cache; tee cache/*/boot </proc/sys/kernel/random/boot_id");
    for _ in 0..2 {
        node.build(BASE).unwrap();
        assert!(!node.log().contains("Using cache"));
        node.spec.confinement.first_id += 65_536;
    }
}
