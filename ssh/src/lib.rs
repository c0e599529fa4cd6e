//! The SSH server and its SFTP subsystem.
