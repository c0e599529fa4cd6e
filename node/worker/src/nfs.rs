//! Shared volumes, through the kernel's NFS server and client and the programs of nfs-utils.

pub(crate) mod client;
mod program;
pub(crate) mod server;
