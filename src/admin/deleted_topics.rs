//! Lists and restores topics in their deletion grace period.
