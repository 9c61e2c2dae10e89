//! Memory for direct I/O.

use std::mem::MaybeUninit;
use std::ops::{Deref, DerefMut};

use crate::types::Threshold;

pub(super) const PAGE_BYTES: usize = 4096;

/// The offset and length of a direct write are multiples of this. Most disks accept 512, but then read and rewrite 4 KiB themselves.
pub fn block_bytes() -> usize {
    Threshold::DirectBlockBytes.or(PAGE_BYTES)
}

#[repr(C, align(4096))]
struct Page([u8; PAGE_BYTES]);

/// A byte vector whose address is a multiple of 4,096.
#[derive(Default)]
pub struct AlignedBuf {
    /// The first `len` bytes are initialized.
    pages: Box<[MaybeUninit<Page>]>,
    len: usize,
}

impl AlignedBuf {
    pub fn with_capacity(bytes: usize) -> AlignedBuf {
        AlignedBuf { pages: Box::new_uninit_slice(bytes.div_ceil(PAGE_BYTES)), len: 0 }
    }

    pub fn capacity(&self) -> usize {
        self.pages.len() * PAGE_BYTES
    }

    pub fn clear(&mut self) {
        self.len = 0;
    }

    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.spare(bytes.len()).write_copy_of_slice(bytes);
        self.len += bytes.len();
    }

    /// Appends zeros until the length is at least `len`.
    pub fn pad_to(&mut self, len: usize) {
        let zeros = len.saturating_sub(self.len);
        self.spare(zeros).fill(MaybeUninit::new(0));
        self.len += zeros;
    }

    /// Ensures a capacity of `bytes`. The capacity doubles, but beyond `limit` it grows only as far as needed.
    pub fn reserve(&mut self, bytes: usize, limit: usize) {
        if bytes > self.capacity() {
            let mut grown = AlignedBuf::with_capacity(bytes.max(limit.min(2 * self.capacity())));
            grown.extend_from_slice(self);
            *self = grown;
        }
    }

    /// The next `bytes` after the end.
    fn spare(&mut self, bytes: usize) -> &mut [MaybeUninit<u8>] {
        let end = self.len + bytes;
        self.reserve(end, usize::MAX);
        // SAFETY: the pages are `capacity` consecutive bytes, which `self` borrows exclusively.
        let all = unsafe { std::slice::from_raw_parts_mut(self.pages.as_mut_ptr().cast(), self.capacity()) };
        &mut all[self.len..end]
    }
}

impl Deref for AlignedBuf {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: `len` grows only over bytes of the pages that have been written.
        unsafe { std::slice::from_raw_parts(self.pages.as_ptr().cast(), self.len) }
    }
}

impl DerefMut for AlignedBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and the borrow is exclusive.
        unsafe { std::slice::from_raw_parts_mut(self.pages.as_mut_ptr().cast(), self.len) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_keeps_the_content_and_the_alignment() {
        let (mut buffer, mut expected) = (AlignedBuf::default(), Vec::new());
        for step in 0..40 {
            let bytes = vec![step; usize::from(step) * 333];
            buffer.extend_from_slice(&bytes);
            buffer.pad_to(buffer.len() + 7);
            expected.extend(bytes.into_iter().chain([0; 7]));
            assert!(*buffer == *expected && buffer.as_ptr().addr().is_multiple_of(PAGE_BYTES));
        }
    }
}
