//! Tests of the formats of gRPC error details: bare (fleet's `ErrorDetail`), standard
//! (`google.rpc.Status`), and combined (bytes that parse as either). The cluster scenario `api`
//! also reads them with the gRPC libraries for Python and Go.

use std::convert::Infallible;

use bytes::Bytes;
use fleet_proto::v1::ErrorAction;
use http_body_util::Empty;
use prost_types::Any;
use tower::{Layer as _, ServiceExt as _};

use super::*;

/// `google.rpc.Status`.
#[derive(Clone, PartialEq, prost::Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// Field 3 of [`ErrorDetail`], which must be UTF-8. In the combined form it holds the details of
/// the `Status`. Field 1 (`reason`) is left out: that form repeats it as an integer, which prost
/// rejects.
#[derive(Clone, PartialEq, prost::Message)]
struct Strings {
    #[prost(string, repeated, tag = "3")]
    candidates: Vec<String>,
}

fn error(code: Code, message: &str, detail: &ErrorDetail) -> HeaderMap {
    let status = Status::with_details(code, message, detail.encode_to_vec().into());
    status.into_http::<()>().headers().clone()
}

fn standard(headers: &HeaderMap) -> RpcStatus {
    RpcStatus::decode(Status::from_header_map(headers).unwrap().details()).unwrap()
}

fn action(value_bytes: usize) -> ErrorAction {
    ErrorAction {
        label: "Rename".into(),
        command: "fleet volumes rename".into(),
        method: "Volumes/Rename".into(),
        request: [("new_name".into(), "x".repeat(value_bytes))].into(),
    }
}

#[test]
fn an_action_is_sent_unchanged_or_not_at_all() {
    let detail = ErrorDetail {
        actions: vec![action(MAX_VALUE_BYTES), action(128)],
        ..ErrorDetail::default()
    };
    let status = Status::with_details(Code::Aborted, "no", detail.encode_to_vec().into());
    assert_eq!(bounded_detail(&status).actions, detail.actions[..1]);
}

#[test]
fn field_3_of_the_combined_form_is_utf8_for_every_hint_length() {
    for length in 0..1_100 {
        let detail = ErrorDetail {
            reason: "WHY".into(),
            hint: "é".repeat(length / 2) + &"x".repeat(length % 2),
            candidates: vec!["prod".into()],
            field: "name".into(),
            actions: vec![action(length % MAX_VALUE_BYTES + 1)],
        };
        let bytes = encode::status(Code::InvalidArgument, &detail.hint, &detail, true);
        assert_eq!(Strings::decode(&*bytes).unwrap().candidates.len(), 3);
        let status = RpcStatus::decode(bytes.strip_prefix(b"\x0a\x03WHY").unwrap()).unwrap();
        let mut own = ErrorDetail::decode(&*status.details[2].value).unwrap();
        own.hint.truncate(own.hint.trim_end().len());
        assert_eq!(own, detail);
    }
}

#[test]
fn the_code_decides_which_standard_details_are_sent() {
    for (code, reason, expected) in [
        (
            Code::NotFound,
            "UNKNOWN_APP",
            &["ErrorInfo", "ErrorDetail"][..],
        ),
        (
            Code::InvalidArgument,
            "",
            &["ErrorInfo", "BadRequest", "ErrorDetail"],
        ),
        (
            Code::Unavailable,
            "NO_QUORUM",
            &["ErrorInfo", "RetryInfo", "ErrorDetail"],
        ),
        (
            Code::DeadlineExceeded,
            "OUTCOME_UNKNOWN",
            &["ErrorInfo", "RetryInfo", "ErrorDetail"],
        ),
    ] {
        let detail = ErrorDetail {
            reason: reason.into(),
            ..ErrorDetail::default()
        };
        let mut headers = error(code, "no", &detail);
        Format::Standard.rewrite(&mut headers);
        let status = standard(&headers);
        let names = status
            .details
            .iter()
            .filter_map(|any| any.type_url.rsplit('.').next());
        assert_eq!(names.collect::<Vec<_>>(), expected);
        assert_eq!((status.code, &*status.message), (code.into(), "no"));
    }
}

#[test]
fn a_large_error_stays_below_the_metadata_limit() {
    let detail = ErrorDetail {
        hint: "try this ".repeat(1_000),
        candidates: vec!["8ef9d2f".into(); 1_000],
        actions: vec![action(10); 1_000],
        ..ErrorDetail::default()
    };
    let mut headers = error(
        Code::InvalidArgument,
        &"unknown key ".repeat(1_000),
        &detail,
    );
    Format::CombinedThenBare.rewrite(&mut headers);
    // HTTP/2 counts the name, the value and 32 bytes of overhead for each header.
    let size = |(name, value): (&http::HeaderName, &http::HeaderValue)| {
        name.as_str().len() + value.len() + 32
    };
    let total: usize = headers.iter().map(size).sum();
    assert!(total < 8 << 10, "{total} bytes");
}

#[test]
fn the_path_user_agent_and_metadata_select_the_format() {
    for (path, agent, chosen, expected) in [
        ("/fleet.v1.Apps/Get", "tonic/0.14.9", "", Format::Bare),
        (
            "/fleet.v1.Apps/Get",
            "grpc-node-js/1.12.0",
            "",
            Format::Bare,
        ),
        (
            "/fleet.v1.Apps/Get",
            "tonic/0.14.9",
            "google.rpc.Status",
            Format::Standard,
        ),
        (
            "/fleet.v1.Apps/Get",
            "grpc-java-netty/1.70.0",
            "",
            Format::Combined,
        ),
        (
            "/grpc.health.v1.Health/Check",
            "grpc-go/1.33.3",
            "",
            Format::Bare,
        ),
    ] {
        let request = Request::post(path)
            .header(USER_AGENT, agent)
            .header(FORMAT_METADATA, chosen);
        assert_eq!(
            Format::for_request(&request.body(()).unwrap()),
            expected,
            "{agent}"
        );
    }
}

#[tokio::test]
async fn an_error_at_the_end_of_a_stream_is_rewritten() {
    let handler = tower::service_fn(|_| async {
        let trailers = error(Code::Aborted, "no", &ErrorDetail::default());
        let body = Empty::<Bytes>::new().with_trailers(async { Some(Ok(trailers)) });
        Ok::<_, Infallible>(Response::new(Body::new(body)))
    });
    let request =
        Request::post("/fleet.v1.Events/Watch").header(FORMAT_METADATA, "google.rpc.Status");
    let response = ErrorDetailsLayer
        .layer(handler)
        .oneshot(request.body(()).unwrap())
        .await;
    let body = response.unwrap().into_body().collect().await.unwrap();
    assert_eq!(
        standard(body.trailers().unwrap()).code,
        i32::from(Code::Aborted)
    );
}
