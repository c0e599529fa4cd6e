//! Signal names, as STOPSIGNAL spells them.

/// In the order of their numbers, from 1.
const NAMES: [&str; 31] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2",
    "PIPE", "ALRM", "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG",
    "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "IO", "PWR", "SYS",
];

/// The values of glibc, which Docker uses for every image.
const RTMIN: i32 = 34;
const RTMAX: i32 = 64;

/// Parses `SIGQUIT`, `quit`, `3` or `SIGRTMIN+3`.
#[must_use]
pub fn parse_signal(text: &str) -> Option<i32> {
    let text = text.trim().to_ascii_uppercase();
    let name = text.strip_prefix("SIG").unwrap_or(&text);
    for (prefix, base) in [("RTMIN", RTMIN), ("RTMAX", RTMAX)] {
        if let Some(offset) = name.strip_prefix(prefix) {
            let offset: i8 = if offset.is_empty() {
                0
            } else {
                offset.parse().ok()?
            };
            return Some(base + i32::from(offset)).filter(|n| (RTMIN..=RTMAX).contains(n));
        }
    }
    let named = (1..)
        .zip(NAMES)
        .find_map(|(n, known)| (known == name).then_some(n));
    named.or_else(|| text.parse().ok().filter(|n| (1..=RTMAX).contains(n)))
}

/// Whether the signal ends a process that does not handle it.
pub(crate) fn is_fatal(signal: i32) -> bool {
    let stops_or_is_ignored = matches!(signal, libc::SIGCHLD..=libc::SIGURG | libc::SIGWINCH);
    matches!(signal, 1..=libc::SIGSYS | RTMIN..=RTMAX) && !stops_or_is_ignored
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_numbers_and_real_time_signals_are_parsed() {
        for (text, signal) in [
            ("SIGQUIT", libc::SIGQUIT),
            ("winch", libc::SIGWINCH),
            ("9", 9),
            ("SIGRTMIN+3", 37),
            ("RTMAX-1", 63),
            ("RTMIN", 34),
        ] {
            assert_eq!(parse_signal(text), Some(signal), "{text}");
        }
        for text in ["", "0", "65", "-1", "SIGNONE", "RTMIN-1", "RTMAX+1"] {
            assert_eq!(parse_signal(text), None, "{text}");
        }
    }
}
