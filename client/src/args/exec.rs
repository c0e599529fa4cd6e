//! `exec`, `cp` and `proxy`.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use clap::Args;

#[derive(Debug, Args)]
pub struct ExecArgs {
    /// A service, or a frontend or job as listed by fleet ps
    #[arg(value_name = "SERVICE|FRONTEND", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub target: String,
    /// Use a terminal even if input or output is redirected
    #[arg(short, long)]
    pub tty: bool,
    /// Use pipes even on a terminal
    #[arg(short = 'T', long, conflicts_with = "tty")]
    pub no_tty: bool,
    /// The command and its arguments; default: bash, or else sh
    #[arg(last = true)]
    pub command: Vec<String>,
}

#[derive(Debug, Args)]
pub struct CopyArgs {
    /// A file or directory: PATH, SERVICE:PATH or FRONTEND:PATH
    pub source: String,
    /// Its new name, or a directory to copy it into
    #[arg(required_unless_present = "kept")]
    pub destination: Option<String>,
    /// SOURCE is a path in this volume of fleet kept. Without DESTINATION, lists its files
    #[arg(long, value_name = "ID")]
    pub kept: Option<u64>,
}

// In the help of `--service`, `admin` means the service with that name.
#[derive(Debug, Args)]
pub struct ProxyArgs {
    /// LOCAL is a local port (default: PORT; 0: any). HOST is a service, a frontend or an address
    #[arg(required = true, value_name = "[LOCAL:][HOST:]PORT", value_parser = parse_forward)]
    pub forwards: Vec<Forward>,
    /// The service or frontend to connect from; default: the service admin, or else the first one
    #[arg(short, long, value_name = "SERVICE")]
    pub service: Option<String>,
    /// The local address to listen on
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub address: IpAddr,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forward {
    pub local_port: u16,
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Forward {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

fn parse_forward(text: &str) -> Result<Forward, &'static str> {
    let (rest, port) = text.rsplit_once(':').unwrap_or(("localhost", text));
    let port = port.parse().ok().filter(|&port| port != 0);
    let port = port.ok_or("PORT must be 1 to 65535")?;
    let (first, host) = rest.split_once(':').unwrap_or((rest, "localhost"));
    let (local_port, host) = match first.bytes().all(|byte| byte.is_ascii_digit()) {
        true => (first.parse().or(Err("LOCAL must be 0 to 65535"))?, host),
        false => (port, rest),
    };
    let in_name = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    let host = match host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        Some(address) if address.parse::<Ipv6Addr>().is_ok() => address,
        None if (1..=253).contains(&host.len()) && host.chars().all(in_name) => host,
        _ => return Err("HOST must be a name, an IPv4 address or an IPv6 address in brackets"),
    };
    Ok(Forward {
        local_port,
        host: host.to_owned(),
        port,
    })
}

#[cfg(test)]
mod tests {
    use super::parse_forward;

    #[test]
    fn local_port_and_host_are_optional() {
        for (text, expected) in [
            ("80", "80 localhost:80"),
            ("0:80", "0 localhost:80"),
            ("web-3:80", "80 web-3:80"),
            ("81:10.0.0.1:80", "81 10.0.0.1:80"),
            ("[::1]:80", "80 [::1]:80"),
            ("81:[::1]:80", "81 [::1]:80"),
        ] {
            let forward = parse_forward(text).unwrap();
            assert_eq!(format!("{} {forward}", forward.local_port), expected);
        }
        for text in [
            "", "web", "0", ":80", "70000:80", "1::80", "a:b:80", "::1:80",
        ] {
            assert!(parse_forward(text).is_err(), "{text}");
        }
    }
}
