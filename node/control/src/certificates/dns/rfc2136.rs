//! Changes a record with a dynamic update (RFC 2136), signed with TSIG (RFC 8945).

use std::net::SocketAddr;

use anyhow::{Context as _, Result, bail};
use fleet_network::dns::{
    self,
    message::{
        CLASS, Name, OPCODE, Packet, Question, ResourceRecord, TYPE,
        rdata::{RData, TXT},
    },
};
use ring::hmac;

use super::record::{Record, TTL_SECONDS};

const TSIG: [u8; 2] = [0, 250];
/// The class ANY and a TTL of 0.
const CLASS_AND_TTL: [u8; 6] = [0, 255, 0, 0, 0, 0];
/// No error, and no other data.
const NO_ERROR: [u8; 4] = [0; 4];
const FUDGE_SECONDS: u16 = 300;

pub(super) struct Key<'a> {
    pub(super) name: &'a str,
    pub(super) algorithm: &'a str,
    pub(super) secret: &'a [u8],
}

pub(crate) fn algorithm(name: &str) -> Option<hmac::Algorithm> {
    match name {
        "hmac-sha256" => Some(hmac::HMAC_SHA256),
        "hmac-sha384" => Some(hmac::HMAC_SHA384),
        "hmac-sha512" => Some(hmac::HMAC_SHA512),
        _ => None,
    }
}

/// The signature of the response is not checked: the name servers are asked for the record next.
pub(super) async fn set(
    server: SocketAddr,
    key: &Key<'_>,
    record: &Record,
    present: bool,
) -> Result<()> {
    let mut update = Packet::new_query(rand::random());
    *update.opcode_mut() = OPCODE::Update;
    update.questions.push(Question::new(
        Name::new_unchecked(&record.zone),
        TYPE::SOA.into(),
        CLASS::IN.into(),
        false,
    ));
    let (class, ttl) = if present {
        (CLASS::IN, TTL_SECONDS)
    } else {
        (CLASS::NONE, 0)
    };
    let text = RData::TXT(TXT::new().with_string(&record.value)?);
    update.name_servers.push(ResourceRecord::new(
        Name::new_unchecked(&record.name),
        class,
        ttl,
        text,
    ));
    let response = dns::exchange_tcp(server, &signed(update.build_bytes_vec()?, key)?)
        .await
        .with_context(|| server.to_string())?;
    match response.get(3).context("the response is too short")? & 0xf {
        0 => Ok(()),
        5 | 9 => bail!(
            "{server} refuses the key {} for the zone {}; check the secret, the rights of the key and the clocks",
            key.name,
            record.zone
        ),
        code => bail!("{server} responded with the code {code}"),
    }
}

fn signed(mut message: Vec<u8>, key: &Key<'_>) -> Result<Vec<u8>> {
    let seconds = fleet_local::clock::wall()
        .context("the clock is not set")?
        .0
        / 1000;
    let name = wire_name(key.name);
    let algorithm_and_time = [
        &wire_name(key.algorithm),
        &seconds.to_be_bytes()[2..],
        &FUDGE_SECONDS.to_be_bytes(),
    ]
    .concat();
    let secret = hmac::Key::new(
        algorithm(key.algorithm).context("unknown algorithm")?,
        key.secret,
    );
    let mac = hmac::sign(
        &secret,
        &[
            &message[..],
            &name,
            &CLASS_AND_TTL,
            &algorithm_and_time,
            &NO_ERROR,
        ]
        .concat(),
    );
    let data = [
        &algorithm_and_time[..],
        &with_length(mac.as_ref()),
        &message[..2],
        &NO_ERROR,
    ]
    .concat();
    // The count of additional records.
    message[11] = 1;
    Ok([
        &message[..],
        &name,
        &TSIG,
        &CLASS_AND_TTL,
        &with_length(&data),
    ]
    .concat())
}

fn wire_name(name: &str) -> Vec<u8> {
    name.split('.')
        .chain([""])
        .flat_map(|label| std::iter::once(label.len() as u8).chain(label.bytes()))
        .collect()
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_be_bytes(), bytes].concat()
}
