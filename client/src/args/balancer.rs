//! The arguments of `fleet balancers`. A balancer forwards TCP or UDP ports of the ingress to a
//! service.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum BalancerVerb {
    /// List the TCP and UDP ports of the active release
    List,
    /// Make a balancer listen on another port; later releases keep it
    Move {
        /// As shown by fleet balancers, such as 5000 or 5001/udp
        port: String,
        /// A port that no other balancer uses
        #[arg(value_parser = clap::value_parser!(u16).range(1..))]
        new_port: u16,
    },
}
