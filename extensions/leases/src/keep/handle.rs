//! [`Handle`]: the part that all clones of a [`Kept`](super::Kept) share.

use std::mem;
use std::sync::Arc;

use chinwag::node_runtime::JoinHandle;

use super::cell::{self, Cell, Cells};
use super::health::{SlotsCondition, UnsavedAge};
use super::keeper::Keeper;
use super::loader::Loader;
use crate::error::{LeasesError, NotHolder};
use crate::slots::Slots;

/// The running keeper of one name. Dropping it gives up the slots.
pub(super) struct Handle {
    pub(super) slots: Slots,
    pub(super) cells: Arc<Cells>,
    pub(super) has_checkpoints: bool,
    health: Arc<SlotsCondition>,
    keeper: JoinHandle<()>,
}

impl Handle {
    /// Starts the task that takes the leases of `slots`.
    pub(super) fn start(slots: Slots, loader: Loader) -> Result<Self, LeasesError> {
        let set = slots.set();
        let node = set.shared.node.upgrade().ok_or(LeasesError::Leaving)?;
        let has_checkpoints = loader.checkpointing.is_some();

        // The store leaves only after the work guards, so the last checkpoints can use it.
        let mut guard = None;
        if has_checkpoints {
            let name = format!("checkpoints of {}", set.name);
            guard = Some(node.work_guard(name).map_err(|_| LeasesError::Leaving)?);
        }

        let was_kept = mem::replace(&mut set.state().is_kept, true);
        if was_kept {
            return Err(LeasesError::Kept(set.name.clone()));
        }

        let cells = Arc::new(Cells::default());
        if has_checkpoints {
            UnsavedAge::watch(&set.shared, &cells);
        }

        #[cfg(feature = "store")]
        if let Some(checkpointing) = &loader.checkpointing
            && let Some(store) = (&*checkpointing.checkpoints as &dyn std::any::Any).downcast_ref()
        {
            super::store::follow_readiness(set, store);
        }

        let health = Arc::new(SlotsCondition::new(&node, &set.name));
        let keeper =
            Keeper { slots: slots.clone(), cells: cells.clone(), loader, health: health.clone() };
        let running = Arc::new(keeper).run(node.leaving(), guard.map(Arc::new));
        let keeper = set.shared.runtime.spawn(running);
        Ok(Self { slots, cells, has_checkpoints, health, keeper })
    }

    /// Calls `access` with the cell of the slot of `key`. It returns `None` if that is not served.
    pub(super) fn with_cell<T>(
        &self,
        key: &[u8],
        access: impl FnOnce(&Cell) -> Option<T>,
    ) -> Result<T, NotHolder> {
        cell::assert_unlocked();
        let held = self.slots.check(key)?;
        let result = self.cells.get(held).and_then(|cell| access(&cell));

        // The state is still loading, so the caller need not look for another holder.
        result.ok_or_else(|| NotHolder { hint: Some(self.slots.set().shared.runtime.id()) })
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.keeper.abort();
        self.health.remove_condition();

        let mut signals = Vec::new();
        let mut store_check = None;
        self.slots.set().withdraw_if(|state| {
            state.is_kept = false;
            store_check = state.needs.store.take(); // it is dropped outside the locks
            signals.extend(state.signals.values().cloned());
            true
        });

        // The withdrawal would not end the leases if the program competed again at once.
        for signal in signals {
            signal.raise(None);
        }
    }
}
