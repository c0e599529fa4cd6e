//! `whitelist` and `env limits`.

use clap::{Args, Subcommand};

use super::units::positive_or_off;

#[derive(Debug, Subcommand)]
pub enum WhitelistVerb {
    /// List all whitelists
    List,
    /// Create an empty whitelist, which allows no client
    Create { name: String },
    /// Allow an address or a network, as 192.0.2.7 or 10.0.0.0/8
    Allow {
        name: String,
        #[arg(value_name = "CIDR")]
        network: String,
    },
    /// Remove an address or a network; also applies to open connections
    Revoke {
        name: String,
        #[arg(value_name = "CIDR")]
        network: String,
    },
    /// Show the rules of a whitelist
    Describe { name: String },
    /// Delete a whitelist that no environment uses
    Destroy { name: String },
}

/// The request limits of an environment.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct LimitOptions {
    /// Requests in flight, or off
    #[arg(long, value_name = "N|off", value_parser = positive_or_off)]
    pub in_flight: Option<u32>,
    /// Requests per second and burst size (default: N), or off
    #[arg(long, value_name = "N[,BURST]|off")]
    pub rate: Option<Rate>,
    /// Requests in flight of each client address, or off
    #[arg(long, value_name = "N|off", value_parser = positive_or_off)]
    pub address_in_flight: Option<u32>,
    /// Requests per second of each client address, or off
    #[arg(long, value_name = "N[,BURST]|off")]
    pub address_rate: Option<Rate>,
    /// Maximum size of a request body, such as 500K, 10M or 2G; or off
    #[arg(long, value_name = "SIZE|off", value_parser = super::units::size_or_off)]
    pub body: Option<u64>,
}

/// Requests per second and burst size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// 0 means no limit.
    pub per_second: u32,
    pub burst: u32,
}

impl std::str::FromStr for Rate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (rate, burst) = match text.split_once(',') {
            None => (text, text),
            Some((_, "0")) => return Err("the burst must be at least 1".to_owned()),
            Some((rate, burst)) => (rate, burst),
        };
        Ok(Self {
            per_second: positive_or_off(rate)?,
            burst: positive_or_off(burst)?,
        })
    }
}
