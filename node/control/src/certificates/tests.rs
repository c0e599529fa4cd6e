#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::time::SystemTime;

use fleet_model::{Entry, command::NewCertificate};

use super::*;

/// A replicated state, and the key that encrypts the private keys in it.
struct Cluster {
    state: State,
    cluster_key: ClusterKey,
}

impl Cluster {
    fn new() -> Self {
        Self {
            state: State::genesis(),
            cluster_key: ClusterKey::generate(),
        }
    }

    fn change(&mut self, change: CertificateChange) {
        let entry = Entry {
            index: self.state.index + 1,
            time: to_model_time(SystemTime::now()),
            request: None,
            actor: "ada".into(),
            command: Command::Certificate(Box::new(change)),
        };
        self.state.apply(entry).unwrap();
    }

    /// Adds or replaces a certificate, and returns its unencrypted key.
    fn add(&mut self, name: &str) -> Vec<u8> {
        let generated = SelfSignedIssuer::generate("shop.test", SystemTime::now()).unwrap();
        let key = generated.key.clone();
        self.change(CertificateChange::Add(NewCertificate {
            name: name.into(),
            issued: encrypt_key(generated, &self.cluster_key),
            replace: true,
            force: false,
        }));
        key
    }

    /// Adds a key for TLS session tickets, whose bytes all equal `secret`.
    fn ticket(&mut self, secret: u8) {
        let keys = &self.state.tls.tickets.keys;
        let expected_newest_key_id = keys.last().map_or(0, |key| key.id);
        self.change(CertificateChange::Ticket {
            sealed: self
                .cluster_key
                .seal(TICKET_KEY_PURPOSE, &[secret; 32])
                .into(),
            expected_newest_key_id,
        });
    }
}

/// Applies a change as an ingress does.
fn apply_change(before: &ServedTls, change: TlsChange) -> ServedTls {
    let all = before.certificates.iter().cloned().chain(change.upsert);
    let mut by_name: BTreeMap<String, ServedCertificate> =
        all.map(|one| (one.name.clone(), one)).collect();
    by_name.retain(|name, _| change.names.contains(name));
    ServedTls {
        certificates: by_name.into_values().collect(),
        tickets: change.tickets,
        answers: change.answers,
    }
}

#[test]
fn applying_deltas_gives_the_full_configuration() {
    let mut cluster = Cluster::new();
    let decryptor = KeyDecryptor(watch::channel(cluster.cluster_key.clone()).1);
    let (mut applied, mut base) = (decryptor.full(&cluster.state), cluster.state.route_version);
    assert!(
        applied.certificates.is_empty(),
        "the self-signed certificate does not exist yet"
    );
    let steps: [fn(&mut Cluster); 6] = [
        |cluster| drop(cluster.add("b")),
        |cluster| drop(cluster.add("a")),
        |cluster| cluster.ticket(1),
        |cluster| drop(cluster.add("b")),
        |cluster| {
            cluster.ticket(2);
            cluster.ticket(3);
        },
        |cluster| cluster.change(CertificateChange::Remove { name: "a".into() }),
    ];
    for (at, step) in steps.into_iter().enumerate() {
        assert_eq!(
            decryptor.delta(&cluster.state, base),
            None,
            "before step {at}"
        );
        step(&mut cluster);
        let change = decryptor.delta(&cluster.state, base).unwrap();
        applied = apply_change(&applied, change);
        base = cluster.state.route_version;
        let full = decryptor.full(&cluster.state);
        // The `Debug` output hides keys, but the comparison includes them.
        assert_eq!(applied, full, "after step {at}");
    }
    let tickets = applied.tickets.unwrap();
    let secrets: Vec<u8> = tickets.keys.iter().map(|key| key.secret[0]).collect();
    assert_eq!(secrets, [1, 2, 3]);
    // The keys are the previous, the current and the next one. `present` encrypts new tickets.
    assert_eq!(tickets.present, tickets.keys[1].id);
}

#[test]
fn only_the_cluster_key_decrypts_stored_keys() {
    let mut cluster = Cluster::new();
    let key = cluster.add("shop");
    let issued = cluster.state.certificates["shop"].issued.clone().unwrap();
    let middle = &key[40..60];
    assert!(
        !issued
            .sealed_key
            .windows(middle.len())
            .any(|window| window == middle)
    );
    let served = KeyDecryptor(watch::channel(cluster.cluster_key.clone()).1).full(&cluster.state);
    assert_eq!(served.certificates[0].key, key);
    let served = KeyDecryptor(watch::channel(ClusterKey::generate()).1).full(&cluster.state);
    assert!(
        served.certificates.is_empty(),
        "a key that cannot be decrypted is omitted"
    );
}
