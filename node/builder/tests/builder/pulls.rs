//! Pulls from registries: logins, mirrors, resumed downloads and errors.
//!
//! A job is the input of one pull. `pinned` is the image's reference with its digest.
//! `Node::configure` sets the password of the user `ann` and the mirrors of a registry.

use std::sync::mpsc;

use crate::harness::{Node, assert_error};
use crate::registry::{Image, offset, response};

const SERVER: &str = "127.0.0.1:5000";
const APP: &str = "127.0.0.1:5000/app:1";
const LONG_LIMIT: &str = "retry-after: 3600\r\n";

#[test]
fn pulls_from_docker_registry_with_a_login() {
    let Some(mut node) = Node::new() else { return };
    let _registry = Image::new().start_docker_registry(&node);
    let app = "127.0.0.2:5000/library/app:1";
    assert_error(
        node.pull(app),
        &["private", "fleet registries add 127.0.0.2:5000 --username"],
    );
    node.configure("127.0.0.2:5000", Some("wrong"), &[]);
    assert_error(node.pull(app), &["refused the login of ann"]);
    node.configure("127.0.0.2:5000", Some("right"), &[]);
    assert_error(node.pull(&format!("{app}0")), &["does not have this image"]);
    let built = node.pull(app).unwrap();
    node.store(&built);
    node.sh("cmp layers/*/bin/sh /bin/busybox");
    assert_eq!(node.sh("ls cache/*"), "documents");
    let again = node.pull(built.pinned.as_ref().unwrap()).unwrap();
    assert_eq!((again.pinned, again.new_layers), (built.pinned, vec![]));
}

#[test]
fn tokens_are_renewed_and_not_sent_to_the_target_of_a_redirect() {
    let Some(mut node) = Node::new() else { return };
    let image = Image::new();
    image.serve("127.0.0.3:80", |image, request| {
        assert!(!request.contains("authorization"));
        image.respond(request)
    });
    let mut token = 0;
    image.serve(SERVER, move |_, request| {
        let path = request.split(' ').nth(1).unwrap();
        if path == "/token?scope=repository%3Aapp%3Apull&service=a%2Cb" {
            // This is `ann:right` in base64.
            let status = if request.contains("Basic YW5uOnJpZ2h0") {
                200
            } else {
                401
            };
            response(
                status,
                "",
                format!(r#"{{"access_token":"{token}"}}"#).as_bytes(),
            )
        } else if request.contains(&format!("Bearer {token}")) {
            token += 1;
            response(307, &format!("location: http://127.0.0.3{path}\r\n"), b"")
        } else {
            let challenge = format!(r#"Bearer service="a,b", realm="http://{SERVER}/token""#);
            response(401, &format!("www-authenticate: {challenge}\r\n"), b"")
        }
    });
    node.configure(SERVER, Some("wrong"), &[]);
    assert_error(node.pull(APP), &["refused the login"]);
    node.configure(SERVER, Some("right"), &[]);
    assert_eq!(
        node.pull(APP).unwrap().pinned.unwrap(),
        format!("{APP}@{}", image.index)
    );
}

#[test]
fn mirrors_are_tried_in_order_until_a_login_is_refused() {
    let Some(mut node) = Node::new() else { return };
    let image = Image::new();
    image.serve("127.0.0.1:1", |_, _| response(429, LONG_LIMIT, b""));
    image.serve("127.0.0.1:2", |_, _| response(401, "", b""));
    image.serve(SERVER, Image::respond);
    node.configure("docker.io", None, &["127.0.0.1:1", "127.0.0.1:2", SERVER]);
    assert!(
        node.pull("app:1")
            .unwrap()
            .pinned
            .unwrap()
            .starts_with("docker.io/library/app:1@")
    );
    node.configure("127.0.0.1:2", Some("wrong"), &[]);
    assert_error(node.pull("app:1"), &["127.0.0.1:2 refused the login"]);
}

#[test]
fn a_mirror_is_asked_below_its_path_with_the_login_of_its_host() {
    let Some(mut node) = Node::new() else { return };
    Image::new().serve(SERVER, |image, request| {
        match (
            request.contains(" /v2/hub/library/app/"),
            request.contains("Basic "),
        ) {
            (false, _) => response(404, "", b""),
            (true, false) => response(401, "", b""),
            (true, true) => image.respond(request),
        }
    });
    node.configure("127.0.0.1:9", None, &["127.0.0.1:5000/hub"]);
    node.configure(SERVER, Some("right"), &[]);
    node.pull("127.0.0.1:9/library/app:1").unwrap();
}

#[test]
fn a_tag_that_has_not_moved_needs_only_a_head_request() {
    let Some(mut node) = Node::new() else { return };
    let (sender, methods) = mpsc::channel();
    let mut heads = 0;
    Image::new().serve(SERVER, move |image, request| {
        let method = request.split(' ').next().unwrap();
        sender.send(method.to_owned()).unwrap();
        if method == "GET" {
            return image.respond(request);
        }
        heads += 1;
        let digest = if heads == 1 {
            &image.index
        } else {
            &image.layer
        };
        response(200, &format!("docker-content-digest: {digest}\r\n"), b"")
    });
    let first = node.pull(APP).unwrap();
    node.store(&first);
    assert!(methods.try_iter().all(|method| method == "GET"));
    for expected in [&["HEAD"][..], &["HEAD", "GET"]] {
        assert_eq!(node.pull(APP).unwrap().config, first.config);
        assert_eq!(Vec::from_iter(methods.try_iter()), expected);
    }
}

#[test]
fn a_short_rate_limit_is_waited_for() {
    let Some(mut node) = Node::new() else { return };
    let mut limits = ["", "retry-after: 1\r\n"].into_iter();
    Image::new().serve(SERVER, move |image, request| match limits.next() {
        Some(headers) => response(429, headers, b""),
        None => image.respond(request),
    });
    node.pull(APP).unwrap();
}

#[test]
fn downloads_resume_within_a_job_and_in_the_next() {
    let Some(mut node) = Node::new() else { return };
    let (sender, offsets) = mpsc::channel();
    let mut requests = 0;
    Image::new().serve(SERVER, move |image, request| {
        let mut reply = image.respond(request);
        if request.contains(&image.layer) {
            sender.send(offset(request)).unwrap();
            requests += 1;
            match requests {
                1..=5 => reply.body.truncate(100),
                6 => return response(429, LONG_LIMIT, b""),
                _ => {}
            }
        }
        reply
    });
    assert_error(node.pull(APP), &["rate limit"]);
    let built = node.pull(APP).unwrap();
    node.store(&built);
    node.pull(APP).unwrap();
    assert_eq!(
        Vec::from_iter(offsets.try_iter()),
        [0, 100, 200, 300, 400, 500, 500]
    );
}

#[test]
fn downloads_restart_if_the_file_is_damaged_or_the_range_is_ignored() {
    let Some(mut node) = Node::new() else { return };
    let mut requests = 0;
    Image::new().serve(SERVER, move |image, request| {
        let mut reply = image.respond(request);
        if request.contains(&image.layer) {
            requests += 1;
            match requests {
                1 | 4 => reply.body = b"damaged".into(),
                2 => return response(429, LONG_LIMIT, b""),
                5 => return image.respond(&request.replace("range:", "")),
                _ => {}
            }
        }
        reply
    });
    assert_error(node.pull(APP), &["rate limit"]);
    node.pull(APP).unwrap();
}

#[test]
fn errors_name_the_cause_and_the_remedy() {
    let Some(mut node) = Node::new() else { return };
    Image::new().serve(SERVER, |image, request| {
        let mut reply = image.respond(request);
        match request.split('/').nth(2).unwrap() {
            "limited" => {
                return response(429, "ratelimit-limit: 7;w=60\r\nretry-after: 90\r\n", b"");
            }
            "huge" => return response(200, "", &vec![b' '; 5 << 20]),
            "html" => return response(200, "", b"<html>"),
            "layer" if request.contains(&image.layer) => reply.body[900] ^= 1,
            "manifest" if request.contains("sha256:") => reply.body[9] ^= 1,
            _ => {}
        }
        reply
    });
    for (name, expected) in [
        ("limited", "for another 90 s (7 pulls in 60 s)"),
        ("huge", "larger than 4 MiB"),
        ("html", "cannot parse the manifest"),
        ("layer:1", "does not match its digest"),
        ("manifest:1", "expected digest"),
        ("app:foreign", "the image is for linux/s390x"),
        ("app:s390x", "the image is for linux/s390x"),
        ("Upper Case", "write it as"),
    ] {
        assert_error(node.pull(&format!("{SERVER}/{name}")), &[name, expected]);
    }
    assert_error(
        node.pull("127.0.0.1:9/app"),
        &["cannot reach", "refused", "--mirror"],
    );
    node.sh("fallocate -l 87M filler");
    assert_error(node.pull(APP), &["disk is full"]);
}

#[test]
fn plain_http_outside_loopback_needs_the_insecure_flag() {
    let Some(mut node) = Node::new() else { return };
    Image::new().serve("192.0.2.1:5000", Image::respond);
    assert_error(
        node.pull("192.0.2.1:5000/app:1"),
        &["add 192.0.2.1:5000 --insecure"],
    );
    node.configure("192.0.2.1:5000", None, &[]);
    node.job.registries[0].insecure = true;
    node.pull("192.0.2.1:5000/app:1").unwrap();
}
