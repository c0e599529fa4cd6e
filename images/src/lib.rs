//! Container image formats: configuration, archives and layers.
