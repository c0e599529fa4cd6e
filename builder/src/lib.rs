//! Makes one image: builds a Dockerfile or pulls from a registry.
