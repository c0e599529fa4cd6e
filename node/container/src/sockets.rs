//! The TCP sockets of a running frontend.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use fleet_model::port::Protocol;

use crate::{
    keeper,
    network::{links, listeners::Listeners, namespace},
};

/// Returns the ports that other services can reach in the started container of this
/// [directory](crate::Spec::directory). The `declared` ones are also reached on loopback.
pub async fn listening_ports(
    directory: &Path,
    declared: &BTreeSet<u16>,
) -> io::Result<BTreeSet<u16>> {
    let all = query(Some(directory.to_owned()), |it| it.list(Protocol::Tcp)).await?;
    let reachable = all.iter().filter(|it| {
        !it.ip().is_loopback() || declared.contains(&it.port()) && !links::is_listener(it)
    });
    Ok(reachable.map(|it| it.port()).collect())
}

/// Whether one of `ports` has an open connection, in a container or else on the node.
pub async fn has_connections(directory: Option<&Path>, ports: &BTreeSet<u16>) -> io::Result<bool> {
    let all = query(directory.map(Path::to_owned), Listeners::connections).await?;
    Ok(all.iter().any(|it| ports.contains(&it.port())))
}

/// Returns the length of the listen queue of each port, in a container or else on the node.
pub async fn listen_queues(directory: Option<PathBuf>) -> io::Result<Vec<(u16, u32)>> {
    let all = query(directory, Listeners::queues).await?;
    Ok(all
        .iter()
        .filter(|it| !links::is_listener(&it.0))
        .map(|(it, length)| (it.port(), *length))
        .collect())
}

/// Runs `list` in the network namespace of a container, or else in that of the node.
async fn query<T: Send + 'static>(
    directory: Option<PathBuf>,
    list: fn(&Listeners) -> io::Result<T>,
) -> io::Result<T> {
    tokio::task::spawn_blocking(move || {
        let run = || list(&Listeners::open()?);
        let Some(directory) = directory else {
            return run();
        };
        let pid = fs::read_to_string(directory.join(keeper::PID_FILE))?;
        namespace::run_in(pid.parse().map_err(io::Error::other)?, run)?
    })
    .await?
}

#[cfg(test)]
mod tests {
    use std::{
        io::Read as _,
        net::{Ipv4Addr, TcpListener, TcpStream},
    };

    use super::*;

    #[tokio::test]
    async fn a_connection_counts_until_its_client_closes_it() -> io::Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let ports = BTreeSet::from([listener.local_addr()?.port()]);
        assert!(!has_connections(None, &ports).await?);
        let client = TcpStream::connect(listener.local_addr()?)?;
        let port = listener.local_addr()?.port();
        assert!(listen_queues(None).await?.contains(&(port, 1)));
        let (mut server, _) = listener.accept()?;
        assert!(listen_queues(None).await?.contains(&(port, 0)));
        assert!(has_connections(None, &ports).await?);
        client.shutdown(std::net::Shutdown::Both)?;
        assert_eq!(server.read(&mut [0])?, 0);
        assert!(!has_connections(None, &ports).await?);
        Ok(())
    }
}
