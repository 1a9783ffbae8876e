//! [`Loader`]: finds the state with which a lease begins.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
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
        let attempts = Attempts { lease, reading, has_inherited: AtomicBool::new(false) };

        if matches!(handed, HandedState::State { .. }) {
            let read = || self.read(&attempts, handed);
            let Loaded { state, .. } = until_done(lease, Step::ReadState, read).await;
            *handed = HandedState::Nothing;
            return Loaded { state, is_unsaved: true };
        }

        if let Some(checkpointing) = &self.checkpointing {
            let load = || self.load_checkpoint(&attempts, checkpointing);
            if let Some(loaded) = until_done(lease, Step::LoadCheckpoint, load).await {
                return loaded;
            }
        }
        until_done(lease, Step::Load, || self.make(lease)).await
    }

    async fn load_checkpoint(
        &self,
        attempts: &Attempts<'_>,
        Checkpointing { checkpoints, traffic, .. }: &Checkpointing,
    ) -> Result<Option<Loaded>, BoxError> {
        let permit = traffic.permit(CallKind::Load, None).await;
        let bytes = match permit.run(checkpoints.load(attempts.lease)).await {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(None),
            Err(error) => {
                if error.is::<Unreadable>() {
                    attempts.reading.fail(&error);
                }
                return Err(error);
            }
        };

        traffic.note_len(bytes.len());
        self.read(attempts, &wrap_cbor(bytes)).await.map(Some)
    }

    /// Returns the state in `handed`, which the program's `load` may convert. It is unsaved
    /// if so.
    async fn read(
        &self,
        attempts: &Attempts<'_>,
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
                match self.convert(attempts, offer).await {
                    Ok(converted) => Ok(converted),

                    // The program has shown that it wants the field, so `load` is called again.
                    Err(outcome) if attempts.has_inherited.load(Relaxed) => {
                        let why = format!("unknown field `{}`", excerpt(field.escape_debug()));
                        Err(attempts.fail_to_convert(&outcome, why))
                    }

                    // A rollback past a new field must not wait for a `load` that it does not need.
                    Err(outcome) => {
                        warn_of_dropped_field(attempts.lease, &field, &outcome);
                        Ok(Loaded { state, is_unsaved: false })
                    }
                }
            }
            Err(why) => {
                let converted = self.convert(attempts, Offer::Unreadable(handed.clone())).await;
                converted.map_err(|outcome| attempts.fail_to_convert(&outcome, why))
            }
        }
    }

    /// Lets the program's `load` inherit a state. The error says what `load` has done instead.
    async fn convert(&self, attempts: &Attempts<'_>, offer: Offer) -> Result<Loaded, String> {
        let loading = Loading::new(attempts.lease, offer);
        let is_taken = loading.is_taken.clone();
        let made = catching(async { (self.load)(loading).await }).await;

        let is_taken = is_taken.load(Relaxed);
        attempts.has_inherited.fetch_or(is_taken, Relaxed);

        match made {
            Ok(state) if is_taken => Ok(Loaded { state, is_unsaved: true }),
            Ok(_) => Err("`load` did not inherit it".to_owned()),
            Err(error) => Err(format!("`load` has failed ({error})")),
        }
    }

    /// Calls the program's `load` for a slot that has no state.
    async fn make(&self, lease: &LeaseInfo) -> Result<Loaded, BoxError> {
        let state = (self.load)(Loading::new(lease, Offer::Nothing)).await?;
        Ok(Loaded { state, is_unsaved: false })
    }
}

/// The context of all attempts to read the state of one lease.
struct Attempts<'a> {
    lease: &'a LeaseInfo,
    reading: Reading<'a>,
    /// Whether the program's `load` has inherited the state in any attempt.
    has_inherited: AtomicBool,
}

impl Attempts<'_> {
    /// Makes the node unready, and returns the error of a state that `load` has not converted.
    fn fail_to_convert(&self, outcome: &str, why: impl Display) -> BoxError {
        let message = format!("its state has another type, and {outcome}: {why}");
        self.reading.fail(&message);
        message.into()
    }
}
