//! The name server for `_acme-challenge` names that are delegated to the ingresses.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use fleet_network::{
    dns::{
        self, Response,
        message::{
            PacketFlag, RCODE,
            rdata::{RData, SOA, TXT},
        },
    },
    sockets,
};
use tokio::{
    net::TcpStream,
    sync::Semaphore,
    time::{sleep, timeout},
};

use crate::proxy::Proxy;

const MAX_CONNECTIONS: usize = 128;
/// A predecessor has the address until it drains.
const BIND_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) async fn serve(address: SocketAddr, proxy: Arc<Proxy>) {
    for attempt in 0_u64.. {
        if let (Err(error), 20) = (listen(address, &proxy).await, attempt) {
            tracing::error!(%error, %address, "cannot listen on dns_listen; retrying");
        }
        sleep(BIND_INTERVAL).await;
    }
}

async fn listen(address: SocketAddr, proxy: &Arc<Proxy>) -> io::Result<()> {
    let (udp, tcp) = (
        sockets::bind_udp(address)?,
        sockets::bind_tcp(address)?.listen(128)?,
    );
    let datagrams = async {
        let mut query = vec![0; dns::MAX_DATAGRAM_BYTES];
        while let Ok((length, client)) = udp.recv_from(&mut query).await {
            if let Some(response) = respond(proxy, &query[..length]) {
                let _ = udp.send_to(&response, client).await;
            }
        }
    };
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let serve = |stream| {
        let (Ok(permit), proxy) = (permits.clone().try_acquire_owned(), proxy.clone()) else {
            return;
        };
        tokio::spawn(async move {
            let _permit = permit;
            timeout(dns::TIMEOUT, converse(stream, &proxy)).await
        });
    };
    sockets::accept_until(tcp, datagrams, serve).await;
    Ok(())
}

async fn converse(mut stream: TcpStream, proxy: &Proxy) -> io::Result<()> {
    while let Some(response) = respond(proxy, &dns::read(&mut stream).await?) {
        dns::write(&mut stream, &response).await?;
    }
    Ok(())
}

fn respond(proxy: &Proxy, query: &[u8]) -> Option<Vec<u8>> {
    let table = proxy.router.current.load();
    let mut response = Response::to(query)?;
    if !response.name.starts_with("_acme-challenge.") {
        response
            .packet
            .remove_flags(PacketFlag::AUTHORITATIVE_ANSWER);
        *response.packet.rcode_mut() = RCODE::Refused;
        return response.encode();
    }
    for challenge in table.tls.challenges.messages() {
        if challenge.dns_name == response.name {
            response.answer(RData::TXT(
                TXT::new().with_string(&challenge.dns_value).ok()?,
            ));
        }
    }
    let name = response.packet.questions[0].qname.clone();
    let zone = RData::SOA(SOA {
        mname: name.clone(),
        rname: name,
        serial: 1,
        refresh: 60,
        retry: 60,
        expire: 60,
        minimum: 1,
    });
    response.answer(zone.clone());
    if response.packet.answers.is_empty() {
        // It limits how long resolvers remember that there was no answer (RFC 2308).
        response.packet.name_servers.push(response.record(zone));
    }
    response.encode()
}
