//! `fleet config sql`: the sources and encodings of an app's SQL scripts.

use fleet_client::Exit;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use crate::fake::Fake;
use crate::run::fleet;

const SQL: &str = "-- naïve\nSELECT '{{environment}}';\n";

/// Serves one response, and returns its URL.
async fn serve(head: &'static str, body: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://ann:s3cret@{}/a.sql", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        while stream.read_line(&mut String::new()).await.unwrap() > "\r\n".len() {}
        // The client closes the connection when it has read too much.
        let _ = stream
            .write_all(format!("HTTP/1.0 {head}\r\n\r\n{body}").as_bytes())
            .await;
    });
    url
}

#[tokio::test]
async fn every_source_and_encoding_gives_the_same_script() {
    let (fake, directory) = (Fake::default(), tempfile::tempdir().unwrap());
    let address = fake.serve().await;
    let windows = format!("\u{feff}{}", SQL.replace('\n', "\r\n"));
    let utf16: Vec<_> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(directory.path().join("notepad.sql"), &windows).unwrap();
    std::fs::write(directory.path().join("powershell.sql"), utf16).unwrap();
    let url = serve("200 OK", windows.clone()).await;
    let run = |words: &str| {
        let command = fleet(&format!("config sql {words} -a shop"), &[&address]);
        command.directory(directory.path()).input(&windows).run()
    };
    for (name, source) in ["", "-", "notepad.sql", "powershell.sql", &url]
        .iter()
        .enumerate()
    {
        let added = run(&format!("add {name} {source}")).await;
        assert_eq!(
            added.output,
            format!("Saved script as {name}\n"),
            "{added:?}"
        );
        assert_eq!(run(&format!("show {name}")).await.output, SQL);
    }
    assert_eq!(run("remove 2").await.output, "Deleted script 2\n");
    assert_eq!(run("").await.output, "0\n1\n3\n4\n");
}

#[tokio::test]
async fn bad_input_saves_nothing() {
    let (fake, directory) = (Fake::default(), tempfile::tempdir().unwrap());
    let address = fake.serve().await;
    std::fs::write(directory.path().join("latin1.sql"), b"-- na\xefve").unwrap();
    let page = "200 OK\r\nContent-Type: text/html";
    for (source, exit, error) in [
        (
            "missing.sql".to_owned(),
            Exit::Failed,
            "cannot read missing.sql",
        ),
        (
            "latin1.sql".to_owned(),
            Exit::Usage,
            "save the file as UTF-8",
        ),
        (
            "ftp://127.0.0.1/a.sql".to_owned(),
            Exit::Failed,
            "http or https",
        ),
        (
            serve("404 Not Found", SQL.into()).await,
            Exit::Failed,
            "404",
        ),
        (
            serve(page, "<html>".into()).await,
            Exit::Failed,
            "a web page",
        ),
        (
            serve("200 OK", "x".repeat(2 << 20)).await,
            Exit::Usage,
            "at most 256 KiB",
        ),
    ] {
        let command = fleet("config sql add a -a shop", &[&address]).word(&source);
        let outcome = command.directory(directory.path()).run().await;
        outcome.expect(exit, &[error]);
        assert!(!outcome.errors.contains("s3cret"), "{}", outcome.errors);
    }
    assert!(fake.script.lock().unwrap().sql_scripts.is_empty());
}
