//! Equal shares: nobody has more than one above another.

/// How many of some things each may have.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct Quota {
    each: usize,
    /// How many may have one more.
    more: usize,
}

impl Quota {
    /// For `things` that are shared out to so many.
    pub(in super::super) fn new(things: usize, to: usize) -> Quota {
        Quota { each: things / to.max(1), more: things % to.max(1) }
    }

    /// True if there is room for one more with somebody who has `has`.
    pub(in super::super) fn allows(&self, has: usize) -> bool {
        has < self.each || has == self.each && self.more > 0
    }

    /// Lets somebody who has `has` have one more, if there is room.
    pub(in super::super) fn take(&mut self, has: usize) -> bool {
        let takes = self.allows(has);
        self.more -= usize::from(takes && has == self.each);
        takes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_have_one_more_where_it_does_not_come_out_even() {
        let mut quota = Quota::new(5, 3);
        let mut shares = [0; 3];
        for share in &mut shares {
            while quota.take(*share) {
                *share += 1;
            }
        }
        assert_eq!(shares, [2, 2, 1]);
        assert!(!Quota::new(0, 0).take(0));
    }
}
