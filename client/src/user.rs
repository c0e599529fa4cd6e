//! The name that events and releases show for the user who runs `fleet`.

use crate::invocation::Invocation;

/// The maximum length of the user name and of the host name. The server accepts 128 bytes in total.
const MAX_PART_LENGTH: usize = 63;

/// Returns `user@host` in visible ASCII.
pub(crate) fn name(invocation: &Invocation) -> String {
    let variables = ["FLEET_USER", "SUDO_USER", "USER", "LOGNAME"];
    let user = variables.iter().find_map(|name| invocation.variable(name));
    let uid = match rustix::process::getuid().as_raw() {
        0 => "root".to_owned(),
        uid => uid.to_string(),
    };
    let system = rustix::system::uname();
    join(user.unwrap_or(&uid), &system.nodename().to_string_lossy())
}

fn join(user: &str, host: &str) -> String {
    let (user, host) = user.split_once('@').unwrap_or((user, host));
    let visible = |c: char| if c.is_ascii_graphic() { c } else { '_' };
    let clean = |part: &str| {
        part.chars()
            .map(visible)
            .take(MAX_PART_LENGTH)
            .collect::<String>()
    };
    format!("{}@{}", clean(user), clean(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_short_visible_ascii() {
        assert_eq!(join("deploy", "ci"), "deploy@ci");
        assert_eq!(join("ops@example.com", "ci"), "ops@example.com");
        assert_eq!(join("é b\n", "ci"), "__b_@ci");
        assert_eq!(join(&"a".repeat(200), &"b".repeat(200)).len(), 127);
    }
}
