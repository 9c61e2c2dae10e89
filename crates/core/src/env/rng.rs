//! Where seeds come from: the machine, or the simulator's one seed.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::types::Rng;

/// A source of generators. Clones share it.
#[derive(Clone)]
pub struct Seeds {
    root: Arc<Mutex<Rng>>,
    /// False in the simulator, where secrets follow from the seed too.
    is_os: bool,
}

impl Seeds {
    /// Seeded by the operating system.
    pub fn os() -> Seeds {
        let seed = uuid::Uuid::new_v4().as_u64_pair().0 ^ uuid::Uuid::new_v4().as_u64_pair().1;
        Seeds { is_os: true, ..Seeds::from_seed(seed) }
    }

    /// Everything follows from `seed`.
    pub fn from_seed(seed: u64) -> Seeds {
        Seeds { root: Arc::new(Mutex::new(Rng::new(seed))), is_os: false }
    }

    /// Fills `bytes` for a nonce, salt or key. The output of [`Seeds::rng`] is predictable and must not be used for those.
    #[doc(hidden)]
    pub fn fill_secret(&self, bytes: &mut [u8]) -> std::io::Result<()> {
        if self.is_os {
            return getrandom::fill(bytes).map_err(|e| std::io::Error::other(format!("no randomness: {e}")));
        }
        let mut rng = self.rng();
        bytes.fill_with(|| rng.next_u64() as u8);
        Ok(())
    }

    /// A generator of its own for one component.
    pub fn rng(&self) -> Rng {
        self.root.lock().split()
    }
}
