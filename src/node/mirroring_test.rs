//! Mirrors between two simulated clusters.
