//! Hits on a domain with compression.

use std::io::read_to_string;

use fleet_proto::internal as wire;

use super::{PUBLIC, STORED, Site, status};

#[tokio::test]
async fn each_coding_of_a_hit_is_stored_and_decodes_to_the_page() {
    let mut site = Site::start().await;
    let domain = wire::DomainRoute {
        host: "a.test".to_owned(),
        release: "R1".to_owned(),
        service: "www".to_owned(),
        compress: true,
        ..Default::default()
    };
    site.change(|it| it.domains.push(domain)).await;
    let get = async |headers: &[&str]| {
        site.send("a.test", "GET /large", headers)
            .await
            .response()
            .await
    };
    let first = get(&[PUBLIC, "Reply-Content-Type: text/html"]).await;
    assert_eq!(status(&first), STORED);
    let page = first.text();

    for coding in ["gzip", "zstd", "identity"].repeat(2) {
        let hit = get(&[&format!("Accept-Encoding: {coding}")]).await;
        assert_eq!(status(&hit), "hit");
        assert_eq!(hit.header("content-encoding").unwrap_or("identity"), coding);
        // A body that is compressed while it is sent has no length.
        assert_eq!(
            hit.header("content-length"),
            Some(&*hit.body.len().to_string())
        );
        let decoded = match coding {
            "gzip" => read_to_string(flate2::read::GzDecoder::new(&hit.body[..])),
            "zstd" => read_to_string(zstd::Decoder::new(&hit.body[..]).unwrap()),
            _ => Ok(hit.text()),
        };
        assert_eq!(decoded.unwrap(), page);
    }
    let part = get(&["Accept-Encoding: gzip", "Range: bytes=0-1999"]).await;
    assert_eq!(part.text(), page[..2000]);
}
