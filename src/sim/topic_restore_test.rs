//! Deleted topics are restored while nodes fail.
