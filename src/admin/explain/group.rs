//! Why a group rebalanced, and why it is not advancing.
