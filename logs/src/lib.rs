//! Stores, searches and forwards the output of apps on one node.
