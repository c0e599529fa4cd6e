//! Runs health checks against real sockets.
#![allow(clippy::unwrap_used)]

use fleet_model::process::assignment::HomePage;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::*;

fn tcp() -> HealthCheck {
    HealthCheck {
        kind: CheckKind::Tcp,
        timeout: Duration::from_secs(60),
        ..HealthCheck::default()
    }
}

fn http(path: &str) -> HealthCheck {
    HealthCheck {
        kind: CheckKind::Http,
        path: path.into(),
        ..tcp()
    }
}

/// Serves one connection with `answer`. Returns the address and the request.
async fn serve(answer: &'static [u8], hold_open: bool) -> (String, oneshot::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, received) = oneshot::channel();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            if stream.read(&mut byte).await.unwrap() == 0 {
                break;
            }
            request.push(byte[0]);
        }
        let _ = sender.send(String::from_utf8(request).unwrap());
        let _ = stream.write_all(answer).await;
        if hold_open {
            std::future::pending::<()>().await;
        }
    });
    (address, received)
}

#[tokio::test]
async fn the_status_code_determines_the_result() {
    let cases: [(&[u8], Result<(), &str>); 8] = [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", Ok(())),
        (b"HTTP/1.1 204 No Content\r\n\r\n", Ok(())),
        (
            b"HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n",
            Ok(()),
        ),
        (b"HTTP/1.0 399 Odd\r\n\r\n", Ok(())),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", Err("status 400")),
        (
            b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n",
            Err("status 503"),
        ),
        (b"SSH-2.0-x\r\n", Err("not HTTP")),
        (b"", Err("not HTTP")),
    ];
    for (answer, expected) in cases {
        let (address, _received) = serve(answer, false).await;
        let result = probe(&http("/health?a=1"), &address, "").await;
        match (result, expected) {
            (Ok(()), Ok(())) => {}
            (Err(found), Err(expected)) => assert!(found.contains(expected), "{found}"),
            (found, expected) => {
                panic!(
                    "{:?}: {found:?}, not {expected:?}",
                    String::from_utf8_lossy(answer)
                )
            }
        }
    }
}

#[tokio::test]
async fn the_request_has_the_path_and_uses_the_address_as_default_host() {
    let (address, received) = serve(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", false).await;
    probe(&http("/health?a=1"), &address, "").await.unwrap();
    let received = received.await.unwrap().to_ascii_lowercase();
    assert!(
        received.starts_with("get /health?a=1 http/1.1\r\n"),
        "{received}"
    );
    assert!(
        received.contains(&format!("host: {address}\r\n")),
        "{received}"
    );
}

#[tokio::test]
async fn the_host_header_is_sent_and_appears_in_the_error() {
    let (address, received) = serve(b"HTTP/1.1 400 Bad Request\r\n\r\n", false).await;
    let result = probe(&http("/"), &address, "shop.example").await;
    assert_eq!(
        result.unwrap_err(),
        "answered with status 400 (Host: shop.example)"
    );
    assert!(received.await.unwrap().contains("host: shop.example\r\n"));
}

#[tokio::test]
async fn a_check_does_not_wait_for_the_body() {
    // The response announces a huge body, sends three bytes of it and keeps the connection open.
    let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 1073741824\r\n\r\nabc";
    let (address, _received) = serve(answer, true).await;
    probe(&http("/"), &address, "").await.unwrap();
}

#[tokio::test]
async fn an_incomplete_response_head_times_out() {
    let (address, _received) = serve(b"HTTP/1.1 200 OK\r\nContent-", true).await;
    let quick = HealthCheck {
        timeout: Duration::from_millis(50),
        ..http("/")
    };
    assert_eq!(
        probe(&quick, &address, "").await,
        Err("no answer within 0.05 s".to_owned())
    );
}

#[tokio::test]
async fn tcp_needs_a_listener_and_nothing_else() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    assert_eq!(probe(&tcp(), &address, "").await, Ok(()));
    drop(listener);
    let refused = Err(format!("nothing listens on {address}"));
    assert_eq!(probe(&tcp(), &address, "").await, refused);
    assert_eq!(probe(&http("/"), &address, "").await, refused);
}

#[tokio::test]
async fn a_proxy_that_cannot_reach_its_app_is_not_up() {
    let cases: [(&[u8], bool); 6] = [
        (b"HTTP/1.1 502 Bad Gateway\r\n\r\n", false),
        (b"HTTP/1.1 503 Starting\r\n\r\n", false),
        (b"HTTP/1.1 404 Not Found\r\n\r\n", true),
        (b"HTTP/1.1 500 Error\r\n\r\n", true),
        (b"SSH-2.0-x\r\n", true),
        (b"", true),
    ];
    for (answer, is_up) in cases {
        let (address, _received) = serve(answer, false).await;
        let check = HealthCheck {
            awaits_app: true,
            ..tcp()
        };
        let status = home_status(&check, &address, "shop.example").await;
        let result = Home::default().judge(status, &check, Duration::ZERO, Instant::now());
        assert_eq!(result.is_ok(), is_up, "{result:?}");
    }
}

#[test]
fn the_home_page_of_an_old_frontend_is_requested_soon_after_an_upgrade() {
    let (mut home, mut check) = (Home::default(), tcp());
    (0..100).for_each(|_| home.count_check(&check));
    check.home_page = Some(HomePage::Reported);
    home.count_check(&check);
    assert!(home.due(&check, None).is_some());
}

#[test]
fn a_start_waits_for_a_home_page_that_has_worked() {
    let seconds = Duration::from_secs;
    // `awaits_app`, `home_page` and the age; then the timeout, and whether no response is enough.
    let cases = [
        (true, Some(HomePage::Required), 1, Some(29), false),
        (false, Some(HomePage::Required), 1, Some(29), false),
        (true, Some(HomePage::Required), 29, Some(4), false),
        (true, Some(HomePage::Required), 30, Some(4), true),
        (true, Some(HomePage::Reported), 1, Some(4), true),
        (false, Some(HomePage::Reported), 1, Some(1), true),
        (true, Some(HomePage::Awaited), 1, Some(29), false),
        (true, None, 1, Some(4), true),
        (false, None, 1, None, true),
    ];
    for (awaits_app, home_page, age, timeout, is_ready) in cases {
        let check = HealthCheck {
            awaits_app,
            home_page,
            timeout: seconds(4),
            start_deadline: seconds(60),
            ..tcp()
        };
        let (mut home, age) = (Home::default(), seconds(age));
        assert_eq!(
            home.due(&check, Some(age)),
            timeout.map(seconds),
            "{check:?}"
        );
        let result = home.judge(None, &check, age, Instant::now());
        assert_eq!(result.is_ok(), is_ready, "{check:?}");
    }
    let with_health = HealthCheck {
        home_page: Some(HomePage::Awaited),
        ..http("/up")
    };
    assert_eq!(Home::default().due(&with_health, Some(seconds(1))), None);
    let with_long_grace = HealthCheck {
        home_page: Some(HomePage::Required),
        start_deadline: seconds(3600),
        ..http("/up")
    };
    let timeout = Home::default().due(&with_long_grace, Some(seconds(1)));
    assert_eq!(timeout, Some(seconds(299)));
}
