//! Answers DNS queries at Docker's address, 127.0.0.11. Configurations of nginx name it as their
//! `resolver`, which does not read `/etc/hosts`.

use std::{net::Ipv4Addr, sync::Arc};

use fleet_network::dns::{
    self, Response,
    message::{PacketFlag, RCODE, rdata::RData},
};
use tokio::{
    net::UdpSocket,
    sync::{Semaphore, watch},
};

use crate::network::{self, links};

const MAX_FORWARDED: usize = 64;

/// `hosts` are the names of the links. Other names go to the first name server of the container.
pub(super) async fn serve(
    socket: UdpSocket,
    hosts: watch::Receiver<Vec<String>>,
    mut stop: watch::Receiver<()>,
) {
    let (socket, permits) = (Arc::new(socket), Arc::new(Semaphore::new(MAX_FORWARDED)));
    let upstream = dns::name_servers(&network::resolv_conf(false))
        .first()
        .copied();
    loop {
        let mut query = Vec::with_capacity(dns::MAX_DATAGRAM_BYTES);
        let received = tokio::select! {
            received = socket.recv_buf_from(&mut query) => received,
            _ = stop.changed() => return,
        };
        let (Ok((_, client)), Some(response)) = (received, Response::to(&query)) else {
            continue;
        };
        let address = hosts
            .borrow()
            .iter()
            .position(|it| it.eq_ignore_ascii_case(&response.name))
            .map(links::address);
        let Some(upstream) = upstream.filter(|_| address.is_none() && response.name.contains('.'))
        else {
            let _ = socket.send_to(&own_answer(response, address), client).await;
            continue;
        };
        drop(response);
        let (Ok(permit), socket) = (permits.clone().try_acquire_owned(), socket.clone()) else {
            continue;
        };
        tokio::spawn(async move {
            let _permit = permit;
            socket
                .send_to(&dns::exchange_udp(upstream, &query).await?, client)
                .await
        });
    }
}

fn own_answer(mut response: Response<'_>, address: Option<Ipv4Addr>) -> Vec<u8> {
    response.packet.set_flags(PacketFlag::RECURSION_AVAILABLE);
    match address {
        Some(address) => response.answer(RData::A(address.into())),
        None => *response.packet.rcode_mut() = RCODE::NameError,
    }
    response.encode().unwrap_or_default()
}
