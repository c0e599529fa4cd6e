//! Runs one container: root file system, OCI runtime and network.
