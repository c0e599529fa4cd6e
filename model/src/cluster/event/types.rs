//! The types of events, with their fields. Programs rely on these names: add new ones, but rename
//! none. docs/reference/events.md describes each.

use super::{Description, Kind};

/// For `deploy: Rollout { failed(reason) }`, defines the type `deploy.failed` of [`Kind::Rollout`],
/// and the function `deploy::failed(reason, message)` that describes such an event.
macro_rules! types {
    ($($group:ident: $kind:ident { $($name:ident($($field:ident),*)),+ $(,)? })+) => {
        /// Every type, with its kind and the names of its fields.
        pub const TYPES: &[(&str, Kind, &[&str])] = &[$($((
            concat!(stringify!($group), ".", stringify!($name)),
            Kind::$kind,
            &[$(stringify!($field)),*],
        ),)+)+];

        $(pub(crate) mod $group {
            use super::{Description, Kind};

            $(pub(crate) fn $name($($field: impl ToString,)* message: impl Into<String>) -> Description {
                Description {
                    kind: Kind::$kind,
                    type_name: concat!(stringify!($group), ".", stringify!($name)),
                    fields: vec![$((stringify!($field), $field.to_string())),*],
                    message: message.into(),
                }
            })+
        })+
    };
}

types! {
    cluster: Cluster {
        created(), restored(from), recovered(node), format_raised(level), clock_set(direction, by),
        rebalancing_changed(per_minute), mass_failure(), resumed(), made_private(),
        key_rotated(compromised), domain_changed(domain), protection_changed(on), dns_changed(on),
    }
    backup: Cluster {
        schedule_changed(), taken(node, path), failed(node, reason), bucket_set(url),
        bucket_removed(), uploaded(name), incomplete(name, lacks), upload_failed(reason),
        drill_started(), drill_passed(), drill_failed(reason),
    }
    authority: Cluster { created(), issuing(), replaced() }
    registry: Cluster { saved(), removed() }
    key: Cluster { added(fingerprint), removed(fingerprint) }
    user: Cluster { added(kind), access_changed(), removed() }
    token: Cluster { expiring() }
    provider: Cluster { saved(), removed() }
    operator: Cluster { used(), rotated() }
    audit: Cluster { truncated() }
    notification: Cluster { sent(topic) }
    problem: Cluster { opened(key, severity), closed(key), muted(key, for_ms) }
    node: Node {
        joined(address), new(), ready(), suspect(), lost(), draining(), drained(), undrained(),
        shutdown(),
        vote_changed(), labels_changed(), address_changed(address), unreachable(), reachable(),
        duplicated(), leaving(), removed(),
    }
    join_token: Node { created(), revoked() }
    certificate: Certificate {
        added(days_left), requested(directory), issued(), order_failed(reason), renewal_moved(url),
        expiring(), removed(),
    }
    whitelist: Whitelist { created(), allowed(network), revoked(network), destroyed() }
    app: App {
        created(), lock_changed(locked), default_environment_changed(environment), deleting(),
        deleted(), renamed(from),
    }
    git: App {
        pushed(branch, commit), branch_deleted(branch), remote_changed(), host_key_stored(),
        key_rotated(), secret_rotated(),
    }
    sql_script: App { saved(), removed() }
    build: Build {
        created(build), started(build, node), finished(build), available(build),
        failed(build, reason), destroyed(build), artefacts_lost(builds),
    }
    environment: Environment {
        created(), settings_copied(from), cloned(), clone_failed(reason), setting_changed(setting),
        config_changed(config), logs_changed(), domain_changed(domain), destroying(), destroyed(),
    }
    tracking: Environment {
        started(branch), fetched(branch, commit), fetch_failed(branch, reason), stopped(),
    }
    balancer: Environment { port_substituted(port, to), port_moved(port, to) }
    volume: Environment {
        created(node), destroyed(), renamed(from), attached(node),
        size_requested(bytes), size_unmet(bytes), grown(bytes),
        moving(from, to), moved(from, to, pause_ms), move_failed(reason),
        mirrored(node), failed_over(from, to, until_ms),
    }
    kept: Environment { added(id), found(id, node), newer_data(id), restored(id), purged(id, cause) }
    timer: Environment { started_manually(), missed(), failed(reason) }
    release: Release {
        created(), variables_changed(), copied(from), not_started(reason), loading(release),
        loaded(release), load_failed(release, reason), unloading(release), unloaded(release),
    }
    deploy: Rollout {
        started(release, name), status_changed(from, to), checking(), standby_reduced(),
        succeeded(release), rolled_back(release, to, reason), failed(release, reason),
    }
    canary: Rollout { shifted(percent), passed(percent, proven), paused(percent), resumed(percent), completed(percent) }
    sleep: Scaling { began(), ended() }
    preview: App { configured(), requested(number, commit), removed(reason), failed(reason) }
    activation: Rollout {
        started(release), deactivating(release), switched(release), succeeded(release),
        failed(release, reason),
    }
    scaling: Scaling {
        decided(service, from, to), deploy_step(release, to), agent_recounted(from, to),
        count_set(count), service_changed(), limits_changed(min, max), policy_changed(),
        restarting(),
    }
    frontend: Frontend {
        placed(node, slot, incarnation), healthy(), unhealthy(reason), restarted(reason), moving(),
        withdrawn(reason), stopping(reason), stopped(), evicted(reason), failed(reason),
        session_opened(action), fell_back(reason),
    }
    job: Frontend { created(release), succeeded(), failed(reason, timer) }
    resource: Resource {
        created(), changed(), reverted(), starting(node), ready(), unhealthy(reason), restarting(),
        stopped(), failed(reason), lost(node), emptied(), destroyed(), renamed(from),
        in_sync(node), unprotected(reason), standby_replaced(reason), failed_over(from, to, reason),
        switched_over(from, to), switchover_failed(), archive_failed(reason), archiving(),
        archive_gap(since), rotated(),
    }
    snapshot: Snapshot {
        started(), partial(reason), retrying(reason), available(), verified(), failed(reason),
        removed(),
    }
    restore: Snapshot { started(source), succeeded(source), failed(reason) }
}
