//! Floods of HTTP/2 frames. The flooding client is disconnected, and other clients are not
//! affected.
//!
//! A mock upstream responds with its id, but leaves requests for `/blocked` unanswered.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;

use super::harness::{HOST, Ingress, TIMEOUT, start_ingress, table};
use super::http2_frames::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, GOAWAY, HEADERS, PING, PREFACE, PRIORITY,
    RST_STREAM, SETTINGS, frame, header_block,
};
use super::mock_upstream::MockUpstream;

const ENHANCE_YOUR_CALM: u32 = 11;
/// Far more than a legitimate client sends. A flood that reaches this fails the test.
const MAX_ROUNDS: usize = 200_000;

/// Reads until the connection closes. Returns the error code of its GOAWAY frame, if there was one.
async fn read_goaway_code(mut stream: OwnedReadHalf) -> Option<u32> {
    let mut code = None;
    loop {
        let mut header = [0; 9];
        if stream.read_exact(&mut header).await.is_err() {
            return code;
        }
        let length = u32::from_be_bytes([0, header[0], header[1], header[2]]);
        let mut payload = vec![0; length as usize];
        if stream.read_exact(&mut payload).await.is_err() {
            return code;
        }
        if header[3] == GOAWAY {
            code = Some(u32::from_be_bytes(payload[4..8].try_into().unwrap()));
        }
    }
}

/// Sends rounds of frames until the connection closes. `round` returns the frames of one round for
/// a new stream id (1, 3, 5, ...). Returns the GOAWAY code and the number of rounds.
async fn flood(ingress: &Ingress, round: impl Fn(u32) -> Vec<u8>) -> (Option<u32>, usize) {
    let stream = TcpStream::connect(ingress.address).await.unwrap();
    let (read, mut write) = stream.into_split();
    let goaway_task = tokio::spawn(read_goaway_code(read));
    let mut opening = PREFACE.to_vec();
    opening.extend(frame(SETTINGS, 0, 0, &[]));
    write.write_all(&opening).await.unwrap();
    let mut sent = 0;
    while sent < MAX_ROUNDS {
        // Send in batches, so that writing is not the bottleneck.
        let frames: Vec<u8> = (0..16)
            .flat_map(|step| round(2 * u32::try_from(sent + step).unwrap() + 1))
            .collect();
        if write.write_all(&frames).await.is_err() {
            break;
        }
        sent += 16;
    }
    let code = tokio::time::timeout(TIMEOUT, goaway_task).await;
    (code.expect("the connection ends").unwrap(), sent)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flooding_client_is_disconnected_and_another_is_still_served() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut other_client = ingress.connect().await;
    let request = |stream, flags| frame(HEADERS, flags, stream, &header_block("/blocked"));
    type Round<'a> = Box<dyn Fn(u32) -> Vec<u8> + 'a>;
    let floods: [(&str, Round<'_>); 7] = [
        ("pings", Box::new(|_| frame(PING, 0, 0, &[7; 8]))),
        ("settings", Box::new(|_| frame(SETTINGS, 0, 0, &[]))),
        (
            "priorities",
            Box::new(|_| frame(PRIORITY, 0, 1, &[0, 0, 0, 3, 7])),
        ),
        (
            "rapid resets",
            Box::new(|stream| {
                let reset = frame(RST_STREAM, 0, stream, &8u32.to_be_bytes());
                [request(stream, END_HEADERS | END_STREAM), reset].concat()
            }),
        ),
        (
            "continuations",
            Box::new(|stream| match stream {
                1 => frame(HEADERS, END_STREAM, 1, &header_block("/blocked")),
                _ => frame(CONTINUATION, 0, 1, &[]),
            }),
        ),
        (
            "empty data",
            Box::new(|stream| match stream {
                1 => request(1, END_HEADERS),
                _ => frame(DATA, 0, 1, &[]),
            }),
        ),
        ("unknown frames", Box::new(|_| frame(0xfa, 0, 0, b"noise"))),
    ];
    for (name, round) in floods {
        let (code, sent) = flood(&ingress, round).await;
        assert!(sent < MAX_ROUNDS, "{name}: never stopped");
        // A TCP reset may discard the GOAWAY frame.
        assert!(
            matches!(code, None | Some(ENHANCE_YOUR_CALM)),
            "{name}: {code:?} after {sent}"
        );
        other_client.get(HOST, "/").await;
        assert_eq!(
            other_client.response().await.text(),
            "1",
            "another client after {name}"
        );
    }
    // The ingress's flood protection limits how many of the cancelled requests reach the upstream.
    let forwarded_count = upstream
        .requests()
        .iter()
        .filter(|received| received.line == "GET /blocked")
        .count();
    assert!(
        forwarded_count < 1_000,
        "{forwarded_count} flood requests reached the upstream"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_normal_client_can_ping_and_cancel() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let stream = TcpStream::connect(ingress.address).await.unwrap();
    let (mut read, mut write) = stream.into_split();
    let mut frames = PREFACE.to_vec();
    frames.extend(frame(SETTINGS, 0, 0, &[]));
    // Sent in one write, and few enough to stay below the limit on pending resets.
    for number in 0..15u32 {
        let stream = 2 * number + 1;
        frames.extend(frame(
            HEADERS,
            END_HEADERS | END_STREAM,
            stream,
            &header_block("/blocked"),
        ));
        frames.extend(frame(RST_STREAM, 0, stream, &8u32.to_be_bytes()));
        frames.extend(frame(PING, 0, 0, &u64::from(number).to_be_bytes()));
    }
    frames.extend(frame(
        HEADERS,
        END_HEADERS | END_STREAM,
        4_001,
        &header_block("/"),
    ));
    write.write_all(&frames).await.unwrap();
    let body = async {
        loop {
            let mut header = [0; 9];
            read.read_exact(&mut header).await.expect("a response");
            let length = u32::from_be_bytes([0, header[0], header[1], header[2]]);
            let mut payload = vec![0; length as usize];
            read.read_exact(&mut payload).await.expect("its payload");
            let stream = u32::from_be_bytes(header[5..].try_into().unwrap());
            assert_ne!(header[3], GOAWAY, "{payload:?}");
            if (header[3], stream) == (DATA, 4_001) {
                return payload;
            }
        }
    };
    let response = tokio::time::timeout(TIMEOUT, body).await.expect("in time");
    assert_eq!(response, b"1");
}
