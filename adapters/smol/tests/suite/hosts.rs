//! smol as a host of the suite of all runtimes.

use std::sync::Arc;

use chinwag_conformance::{Host, Story};
use chinwag_smol::{Runtime, Secret, Smol};

/// The global executor, and whether the clusters are encrypted.
pub(crate) struct Global(Arc<Smol>, bool);

impl Host for Global {
    fn runtime(&self) -> Arc<dyn Runtime> {
        self.0.clone()
    }

    fn block_on(&self, story: Story<'_>) {
        smol::block_on(story);
    }

    fn secret(&self) -> Option<Secret> {
        self.1.then(|| Secret::from_bytes([1; 32]))
    }
}

pub(crate) fn global(is_encrypted: bool) -> Global {
    Global(Arc::new(Smol::new()), is_encrypted)
}
