//! [`Loader`]: finds the state with which a lease begins.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use chinwag::Bytes;
use chinwag::extension::excerpt;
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
        until_done(lease, Step::Load, || self.make(lease)).await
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

        let (failure, why) = match decoded {
            Ok(Decoded { state, ignored_field: None }) => {
                return Ok(Loaded { state, is_unsaved: false });
            }
            Ok(Decoded { state, ignored_field: Some(field) }) => {
                match self.convert(lease, Offer::PartlyRead(handed.clone())).await {
                    Ok(converted) => return Ok(converted),
                    // The program wants the field, so `load` must be called again.
                    Err(failure @ Unconverted::FailedAfterInheriting(_)) => {
                        (failure, format!("unknown field `{}`", excerpt(field.escape_debug())))
                    }
                    // A rollback past a new field must not wait for a `load` that it does not need.
                    Err(failure) => {
                        warn_of_dropped_field(lease, &field, &failure.to_string());
                        return Ok(Loaded { state, is_unsaved: false });
                    }
                }
            }
            Err(why) => match self.convert(lease, Offer::Unreadable(handed.clone())).await {
                Ok(converted) => return Ok(converted),
                Err(failure) => (failure, why.to_string()),
            },
        };

        let message = format!("its state has another type, and {failure}: {why}");
        reading.fail(&message);
        Err(message.into())
    }

    /// Lets the program's `load` inherit a state. The converted state is unsaved.
    async fn convert(&self, lease: &LeaseInfo, offer: Offer) -> Result<Loaded, Unconverted> {
        let loading = Loading::new(lease, offer);
        let is_taken = loading.is_taken.clone();
        let made = catching(async { (self.load)(loading).await }).await;

        match (made, is_taken.load(Relaxed)) {
            (Ok(state), true) => Ok(Loaded { state, is_unsaved: true }),
            (Ok(_), false) => Err(Unconverted::NotInherited),
            (Err(error), true) => Err(Unconverted::FailedAfterInheriting(error)),
            (Err(error), false) => Err(Unconverted::Failed(error)),
        }
    }

    /// Calls the program's `load` for a slot that has no state.
    async fn make(&self, lease: &LeaseInfo) -> Result<Loaded, BoxError> {
        let state = (self.load)(Loading::new(lease, Offer::Nothing)).await?;
        Ok(Loaded { state, is_unsaved: false })
    }
}

/// What the program's `load` has done instead of converting a state.
#[derive(Debug, thiserror::Error)]
enum Unconverted {
    #[error("`load` did not inherit it")]
    NotInherited,
    #[error("`load` has failed ({0})")]
    Failed(BoxError),
    #[error("`load` has inherited it and then failed ({0})")]
    FailedAfterInheriting(BoxError),
}
