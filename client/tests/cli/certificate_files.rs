//! `cert add` sends the same certificate, chain and key whatever the format of the files is. The
//! fixtures were made with OpenSSL 3 (`pkcs12 -export`, with `-legacy` for all but `aes.pfx`).

use std::fs;

use base64::Engine as _;
use fleet_client::Exit;

use crate::fake::Fake;
use crate::run::fleet;

const CERT: &str = include_str!("certificate_files/cert.pem");
const CHAIN: &str = include_str!("certificate_files/chain.pem");
const KEY: &str = include_str!("certificate_files/privkey.pem");

fn der(pem: &str) -> Vec<u8> {
    let body: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    base64::prelude::BASE64_STANDARD.decode(body).unwrap()
}

fn section(label: &str) -> String {
    format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n")
}

fn files() -> tempfile::TempDir {
    let work_dir = tempfile::tempdir().unwrap();
    fs::create_dir(work_dir.path().join("live")).unwrap();
    let fixtures = fs::read_dir("tests/cli/certificate_files").unwrap();
    for entry in fixtures.map(Result::unwrap) {
        fs::copy(entry.path(), work_dir.path().join(entry.file_name())).unwrap();
    }
    let (intermediate, root) = CHAIN.split_at(CHAIN.rfind("-----BEGIN").unwrap());
    let all = format!("{CERT}{CHAIN}{KEY}");
    let windows = format!("\u{feff}{}", all.replace('\n', "\r\n"));
    let parameters = section("EC PARAMETERS");
    let texts = [
        ("live/fullchain.pem", format!("{CERT}{CHAIN}")),
        ("live/privkey.pem", KEY.to_owned()),
        ("mixed.pem", format!("{root}{KEY}{intermediate}{CERT}")),
        (
            "bags.pem",
            format!("Bag Attributes\n  a: b\n{CERT}x\n{CHAIN}{parameters}{KEY}"),
        ),
        ("joined.pem", [CERT, CHAIN, KEY].map(str::trim).concat()),
        (
            "locked.pem",
            format!("{CERT}{CHAIN}{}", section("ENCRYPTED PRIVATE KEY")),
        ),
        ("windows.pem", windows.clone()),
        ("cut.pem", format!("{KEY}{CERT}{}", &CHAIN[..100])),
        ("chain.p7b", section("PKCS7")),
        ("password", "pä ss\r\n".to_owned()),
        ("wrong", "pass\n".to_owned()),
    ];
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let binaries = [
        ("utf16.pem", utf16),
        ("cert.der", der(CERT)),
        ("key.der", der(KEY)),
    ];
    let texts = texts.map(|(name, text)| (name, text.into_bytes()));
    for (name, bytes) in texts.into_iter().chain(binaries) {
        fs::write(work_dir.path().join(name), bytes).unwrap();
    }
    work_dir
}

#[tokio::test]
async fn every_format_is_sent_as_the_same_pem() {
    let (work_dir, fake) = (files(), Fake::default());
    let address = fake.serve().await;
    let piped = format!("{KEY}{CHAIN}{CERT}");
    for (flags, input) in [
        ("--cert live", ""),
        ("--cert live/fullchain.pem --key privkey.pem", ""),
        (
            "--cert live/fullchain.pem --chain chain.pem --key privkey.pem",
            "",
        ),
        ("--cert cert.pem --chain chain.pem --key privkey.pem", ""),
        ("--cert privkey.pem --key live/fullchain.pem", ""),
        ("--cert mixed.pem", ""),
        ("--cert mixed.pem --key mixed.pem", ""),
        ("--cert bags.pem", ""),
        ("--cert joined.pem", ""),
        ("--cert locked.pem --key privkey.pem", ""),
        ("--cert windows.pem", ""),
        ("--cert utf16.pem", ""),
        ("--cert cert.der --chain chain.pem --key key.der", ""),
        ("--cert aes.pfx --password-file password", ""),
        ("--cert aes.pfx --key aes.pfx --password-file -", "pä ss"),
        ("--cert rc2-3des.p12 --password-file password", ""),
        ("--cert no-password.pfx", ""),
        ("", &piped),
    ] {
        let add = fleet(&format!("cert add shop {flags}"), &[&address]);
        let outcome = add.directory(work_dir.path()).input(input).run().await;
        assert_eq!(outcome.exit, Exit::Done, "{flags}: {}", outcome.errors);
        let sent = fake.script.lock().unwrap().certificates.pop().unwrap();
        let sent = [sent.certificate, sent.chain, sent.private_key];
        assert_eq!(sent, [CERT, CHAIN, KEY], "{flags}");
    }
}

#[tokio::test]
async fn every_error_has_a_hint() {
    let work_dir = files();
    let mut transcript = String::new();
    for flags in [
        "--cert aes.pfx",
        "--cert aes.pfx --password-file wrong",
        "--cert rc2-3des.p12 --password-file wrong",
        "--cert rc4.pfx --password-file password",
        "--cert cert.pem",
        "--cert privkey.pem",
        "--cert cut.pem",
        "--cert chain.p7b --key privkey.pem",
        "--cert password",
        "--cert .",
    ] {
        let add = fleet(&format!("cert add shop {flags}"), &[]);
        let errors = add.directory(work_dir.path()).run().await.errors;
        assert!(errors.contains("\nhint: "), "{flags}: {errors}");
        transcript += &format!("$ fleet cert add shop {flags}\n{errors}\n");
    }
    insta::assert_snapshot!(transcript);
}
