//! Verifies people and CI jobs with the servers that know them.

pub(crate) mod ci;
mod fetch;
mod github;
pub(crate) mod id_token;
pub(crate) mod pages;
pub(crate) mod provider;

pub(crate) use self::fetch::secure_url;
