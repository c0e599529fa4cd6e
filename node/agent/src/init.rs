//! Creates a cluster with this node as its first member.

use std::{sync::Arc, time::SystemTime};

use fleet_local::{
    config::{FirstStart, Identity, Node},
    trust::{
        AUTHORITY_KEY_PURPOSE, CertificateWithKey, InitialAuthority, read_or_generate_cluster_key,
        write_cluster_key, write_operator_token,
    },
};
use fleet_model::{cluster::node::Role, manifest::check};
use fleet_trust::{Authority, ClusterKey, NodeKey, hex};

use super::{
    Agent,
    membership::{MembershipError, already_member, become_member},
    own_address,
};

/// The id of the first node of every cluster.
const FIRST_NODE: u64 = 1;

/// Creates a cluster. `name` is the name of this node, and `domain` is the cluster's domain. An
/// empty `name` or `domain` is taken from the settings. A repeated call with the same arguments
/// returns the same node.
pub(super) async fn init(
    agent: &Agent,
    name: &str,
    domain: &str,
) -> Result<Arc<Node>, MembershipError> {
    let _lock = agent.membership_lock.lock().await;
    let settings = &agent.settings;
    let or_default = |value: &str, default: &str| match value {
        "" => default.to_owned(),
        value => value.to_owned(),
    };
    let name = or_default(name, &settings.name);
    let domain = or_default(domain, &settings.domain);
    let domain = check::cluster_domain(&domain).map_err(|_| MembershipError::Domain(domain))?;
    if let Some(node) = agent.node.borrow().clone()
        && node.identity.node_id == FIRST_NODE
        && node.identity.name == name
        && node.identity.domain == domain
    {
        return Ok(node);
    }
    check_can_create_cluster(agent).await?;
    let identity = Identity {
        version: Identity::VERSION,
        cluster_id: new_cluster_id(),
        cluster_name: settings.cluster_name.clone(),
        node_id: FIRST_NODE,
        name,
        domain,
        roles: settings.roles.names(),
        log_epoch: 0,
    };
    create_cluster(
        agent,
        identity,
        &read_or_generate_cluster_key(&agent.paths)?,
        FirstStart::Bootstrap,
    )
}

pub(super) async fn check_can_create_cluster(agent: &Agent) -> Result<(), MembershipError> {
    if let Some(node) = agent.node.borrow().clone() {
        return Err(already_member(&node));
    }
    if !agent.settings.roles.has(Role::Control) {
        return Err(MembershipError::NeedsControl);
    }
    Ok(own_address::check(&agent.settings).await?)
}

/// Makes this node the only member of a new cluster. Generates and stores the CA, this node's
/// certificate and the operator token, which authenticates API clients. Also stores `cluster_key`,
/// the secret that control nodes share. The CA key is written encrypted with `cluster_key`; the
/// control process later moves it into the replicated state.
pub(super) fn create_cluster(
    agent: &Agent,
    identity: Identity,
    cluster_key: &ClusterKey,
    first_start: FirstStart,
) -> Result<Arc<Node>, MembershipError> {
    let now = SystemTime::now();
    let authority = Authority::generate(&identity.cluster_id, now)?;
    let key = NodeKey::generate().map_err(fleet_trust::AuthorityError::from)?;
    let roles = identity.roles.iter().cloned();
    let signed = authority.sign(identity.node_id, roles, &key.public(), now)?;
    let sealed_key = cluster_key.seal(AUTHORITY_KEY_PURPOSE, &authority.to_pkcs8());
    write_cluster_key(&agent.paths, cluster_key)?;
    write_operator_token(&agent.paths, &operator_token())?;
    InitialAuthority::new(authority.certificate(), &sealed_key).write(&agent.paths)?;
    let certificate = CertificateWithKey {
        certificate: signed.certificate,
        key,
        begins: signed.begins,
        expires: signed.expires,
    };
    let authorities = [authority.certificate().clone()];
    let control = vec![agent.settings.advertise.clone()];
    become_member(
        agent,
        identity,
        &certificate,
        &authorities,
        control,
        first_start,
    )
}

/// 256 random bits.
fn operator_token() -> String {
    hex(&rand::random::<[u8; 32]>())
}

/// Returns 80 random bits: enough to be unique, and people can tell ids apart by their prefix.
pub(super) fn new_cluster_id() -> String {
    hex(&rand::random::<[u8; 10]>())
}
