//! [`Loader`]: finds the state with which a lease begins.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use chinwag::Bytes;
use chinwag::runtime::BoxFuture;

use super::attempt::{catching, until_done};
use super::cell::Loaded;
use super::checkpoints::{Checkpointing, LeaseInfo, Unreadable};
use super::health::{Reading, SlotsCondition};
use super::loading::{Loading, Offer, warn_of_dropped_field};
use super::state::{AnyState, Decoded, cbor_in, wrap_cbor};
use super::traffic::CallKind;
use crate::error::BoxError;
use crate::service::HandedState;
use crate::warnings::Step;

type Made = Result<Box<dyn AnyState>, BoxError>;

/// The sources of the states of one name.
pub(super) struct Loader {
    /// The program's function `load`.
    pub(super) load: Box<dyn Fn(Loading) -> BoxFuture<Made> + Send + Sync>,
    pub(super) decode: fn(&Bytes) -> Result<Decoded, BoxError>,
    pub(super) checkpointing: Option<Arc<Checkpointing>>,
}

impl Loader {
    /// Returns the state in `handed`, else the checkpoint, else the result of the program's
    /// `load`. Repeats a step that fails, because the next one would give an older state.
    ///
    /// `handed` is emptied only at the end, so that it can be passed on if the lease ends
    /// first.
    pub(super) async fn load(
        &self,
        lease: &LeaseInfo,
        health: &SlotsCondition,
        handed: &mut HandedState,
    ) -> Loaded {
        let reading = health.reading(lease);

        if matches!(handed, HandedState::State { .. }) {
            let read = || self.read(lease, &reading, handed);
            let Loaded { state, .. } = until_done(lease, Step::ReadState, read).await;
            *handed = HandedState::Nothing;
            return Loaded { state, is_unsaved: true };
        }

        if let Some(checkpointing) = &self.checkpointing {
            let load = || self.load_checkpoint(lease, &reading, checkpointing);
            if let Some(loaded) = until_done(lease, Step::LoadCheckpoint, load).await {
                return loaded;
            }
        }
        until_done(lease, Step::Load, || self.call_load(lease, Offer::Nothing)).await
    }

    async fn load_checkpoint(
        &self,
        lease: &LeaseInfo,
        reading: &Reading<'_>,
        Checkpointing { checkpoints, traffic, .. }: &Checkpointing,
    ) -> Result<Option<Loaded>, BoxError> {
        let permit = traffic.permit(CallKind::Load, None).await;
        let bytes = match permit.run(checkpoints.load(lease)).await {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(None),
            Err(error) => {
                if error.is::<Unreadable>() {
                    reading.fail(&error);
                }
                return Err(error);
            }
        };

        traffic.note_len(bytes.len());
        self.read(lease, reading, &wrap_cbor(bytes)).await.map(Some)
    }

    /// Returns the state in `handed`, which the program's `load` may convert. It is unsaved
    /// if so.
    async fn read(
        &self,
        lease: &LeaseInfo,
        reading: &Reading<'_>,
        handed: &HandedState,
    ) -> Result<Loaded, BoxError> {
        let decoded = match cbor_in(handed) {
            Some(bytes) => (self.decode)(bytes),
            None => Err("its holder did not use `keep`".into()),
        };

        match decoded {
            Ok(Decoded { state, ignored_field: None }) => Ok(Loaded { state, is_unsaved: false }),
            Ok(Decoded { state, ignored_field: Some(field) }) => {
                let offer = Offer::PartlyRead(handed.clone());
                self.convert(lease, offer).await.or_else(|outcome| {
                    warn_of_dropped_field(lease, &field, &outcome);
                    Ok(Loaded { state, is_unsaved: false })
                })
            }
            Err(why) => {
                let offer = Offer::Unreadable(handed.clone());
                self.convert(lease, offer).await.map_err(|outcome| {
                    let message = format!("its state has another type, and {outcome}: {why}");
                    reading.fail(&message);
                    message.into()
                })
            }
        }
    }

    /// Lets the program's `load` inherit a state. The error says what `load` has done instead.
    async fn convert(&self, lease: &LeaseInfo, offer: Offer) -> Result<Loaded, String> {
        match catching(self.call_load(lease, offer)).await {
            Ok(made) if made.is_unsaved => Ok(made),
            Ok(_) => Err("`load` did not inherit it".to_owned()),
            Err(error) => Err(format!("`load` has failed ({error})")),
        }
    }

    /// Calls the program's `load`. Its result is unsaved if it has taken the state of `offer`.
    async fn call_load(&self, lease: &LeaseInfo, offer: Offer) -> Result<Loaded, BoxError> {
        let is_taken = Arc::new(AtomicBool::new(false));
        let loading = Loading { lease: lease.clone(), offer, is_taken: is_taken.clone() };

        let state = (self.load)(loading).await?;
        Ok(Loaded { state, is_unsaved: is_taken.load(Relaxed) })
    }
}
