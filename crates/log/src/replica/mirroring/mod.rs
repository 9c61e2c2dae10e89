//! A partition as the copy of a partition in another cluster: `copy` appends to it, and `steps` switches its direction.

pub(super) mod copy;
pub(super) mod steps;
