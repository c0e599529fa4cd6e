//! The keys for images and containers.

use fleet_model::manifest::SecurityContext;

use super::{parse_error, www_with};

#[test]
fn context_is_another_name_for_path() {
    assert_eq!(www_with("build: {context: web}"), www_with("build: web"));
    let both = parse_error("services: {www: {build: {path: a, context: b}}}");
    assert!(both.contains("both path and context"), "{both}");
}

#[test]
fn a_security_context_is_read_in_the_spellings_of_convox_and_kubernetes() {
    for (profile, capability) in [
        ("Unconfined", "NET_RAW"),
        ("{type: Unconfined}", "cap_net_raw"),
    ] {
        let service = www_with(&format!(
            "securityContext: {{runAsUser: 1000, allowPrivilegeEscalation: false, \
             seccompProfile: {profile}, capabilities: {{add: [{capability}], drop: [ALL]}}}}"
        ));
        let expected = SecurityContext {
            run_as_user: Some(1000),
            no_new_privileges: true,
            add_capabilities: ["NET_RAW".to_owned()].into(),
            drop_capabilities: ["ALL".to_owned()].into(),
            unconfined: true,
            ..SecurityContext::default()
        };
        assert_eq!(service.runtime.security, expected);
    }
}

/// A service without an image ignores `securityContext`, so the parser only records the error.
#[test]
fn a_wrong_security_context_is_recorded_and_not_refused() {
    let error = www_with("securityContext: {runAsNonroot: true}")
        .runtime
        .security_error
        .unwrap();
    assert!(error.contains("did you mean runAsNonRoot?"), "{error}");
}
