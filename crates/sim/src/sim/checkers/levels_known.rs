//! The metadata ask of no node what its release does not know: no feature is at a level that a registered broker cannot do, and what an
//! older node was given has no records in newer versions.

use super::{Checker, Event};

pub(super) struct LevelsKnown;

impl Checker for LevelsKnown {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            Event::Asked { node, what, level, known } if level > known => {
                Err(format!("node {node} is asked for {what} {level}, and knows it up to {known}"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_that_a_node_does_not_know_is_seen() {
        let asked = |level| Event::Asked { node: 2, what: "metadata.version".to_owned(), level, known: 25 };
        assert_eq!(LevelsKnown.see(&asked(25)), Ok(()));
        assert!(LevelsKnown.see(&asked(26)).is_err());
    }
}
