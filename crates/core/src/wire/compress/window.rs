//! The buffer that holds decompressed bytes until they are consumed.

use std::ops::{Deref, DerefMut};

use memmap2::MmapMut;

use super::WINDOW_BYTES_KEPT;

/// A buffer that is too large to be kept is an anonymous mapping. The allocator would hold on to it for a while after each batch.
pub(super) enum Window {
    Heap(Vec<u8>),
    Mapped(MmapMut),
}

impl Default for Window {
    fn default() -> Window {
        Window::Heap(Vec::new())
    }
}

impl Window {
    /// Extends the buffer to at least `bytes` and keeps its content.
    pub(super) fn grow(&mut self, bytes: usize) {
        // Doubling keeps the copies linear for a caller that does not consume.
        let mapped = (bytes > WINDOW_BYTES_KEPT).then(|| MmapMut::map_anon(bytes.max(2 * self.len())));
        match (mapped, &mut *self) {
            (Some(Ok(mut mapped)), _) => {
                mapped[..self.len()].copy_from_slice(self);
                *self = Window::Mapped(mapped);
            }
            (_, Window::Heap(heap)) => heap.resize(bytes, 0),
            (_, Window::Mapped(mapped)) => {
                let mut heap = mapped.to_vec();
                heap.resize(bytes, 0);
                *self = Window::Heap(heap);
            }
        }
    }
}

impl Deref for Window {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Window::Heap(heap) => heap,
            Window::Mapped(mapped) => mapped,
        }
    }
}

impl DerefMut for Window {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        match self {
            Window::Heap(heap) => heap,
            Window::Mapped(mapped) => mapped,
        }
    }
}
