//! [`Sessions`]: the handle that opens sessions, and repeats writes in them.

use std::fmt;
use std::num::NonZeroU32;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use chinwag::messages::Cbor;
use chinwag::protocol::time::Instant;
use chinwag::{Code, NodeRuntime, Status};
use futures_lite::future::or;
use futures_util::FutureExt as _;
use tokio::sync::oneshot;
use tokio::task::unconstrained;

use super::slots::SharedSession;
use super::table::SessionId;
use super::{Once, SessionCommand, SessionReply};
use crate::replicated::handle::{is_transient, pause_after};
use crate::replicated::peers::ended;
use crate::replicated::wire::Write;
use crate::service::owned;
use crate::{Replicated, StateMachine, lock};

/// The default of [`Sessions::sessions_max`].
const SESSIONS_DEFAULT: NonZeroU32 = NonZeroU32::new(4_096).expect("it is not zero");

const FORGOTTEN: &str = "the write's result is unknown, because the group has forgotten its \
                         session; unless the group was recovered, raise `sessions_max`";
const TABLE_TOO_SMALL: &str =
    "the group forgets new sessions before they write; share handles or raise `sessions_max`: ";
const NO_OUTPUT: &str = "the write was applied, but its output is no longer saved or does not \
                         decode; if outputs are large, raise `outputs_len_max`";

/// A handle whose writes survive the loss of a leader, and are applied only once: feature `redb`.
///
/// If the leader dies during a plain [`Replicated::write`], the caller cannot know whether the
/// command was applied. `Sessions` gives each write a number, and repeats the write with that
/// number until it gets an answer. The group must run [`Once`], which recognises the repeated
/// number.
///
/// `Sessions` wraps any [`Replicated`] of such a group, and dereferences to it for all other
/// methods, such as [`read`](Replicated::read).
///
/// ```
/// # use front_door as chinwag;
/// use chinwag::raft::{Replicated, Sessions, StateMachine};
/// use chinwag::{Node, Status};
///
/// async fn run<S: StateMachine>(node: &Node, command: S::Command) -> Result<S::Output, Status> {
///     let client = Sessions::<S>::new(Replicated::client(node, [1, 2, 3]));
///     client.write(command).await
/// }
/// ```
///
/// A *session* is the group's record of the latest numbers that one handle has used. The handle
/// opens sessions by itself: in each shard, one for every 64 concurrent writes. Opening one costs
/// an extra write, and clones share their sessions, so make one handle and clone it.
///
/// # Writes that still fail
///
/// In these cases, a write still fails with [`Status::may_have_run`] true. Its command is then
/// applied at most once, perhaps later.
///
/// - No leader has answered within the timeout. Raise [`Sessions::timeout`].
/// - The write had to be repeated, but the group had forgotten its session by then. Share one
///   handle, or raise [`Sessions::sessions_max`] on all handles.
/// - The write had to be repeated, but its saved output had been dropped by then. Raise
///   [`Once::outputs_len_max`].
///
/// Do not repeat such a write yourself. Each call of `write` gets a new number, also after your
/// process has restarted, so the group could apply the command twice.
///
/// # Forgotten sessions
///
/// Sessions never expire by time. The group forgets a session only to make room for a new one, and
/// chooses the session that has gone longest without a write. That does no harm to an idle handle,
/// whose next write opens a new session. But if more sessions are busy than the group keeps, they
/// keep displacing each other, so writes are slow and can time out.
pub struct Sessions<S: StateMachine> {
    group: Replicated<Once<S>>,
    sessions_max: NonZeroU32,
}

impl<S: StateMachine> Sessions<S> {
    /// Wraps the handle of a replica, a client or a guest. The result has the same shard and
    /// timeout.
    pub fn new(group: Replicated<Once<S>>) -> Self {
        Self { group, sessions_max: SESSIONS_DEFAULT }
    }

    /// Returns a handle for this shard, as [`Replicated::shard`] does.
    #[must_use]
    pub fn shard(&self, shard: u64) -> Self {
        Self { group: self.group.shard(shard), ..*self }
    }

    /// Returns a handle whose operations give up after `timeout`. For a write, that time covers all
    /// attempts together. The default is 10 s.
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Self {
        Self { group: self.group.timeout(timeout), ..*self }
    }

    /// Returns a handle that lets the group keep this many sessions. The default is 4,096.
    ///
    /// The limit is set on the handle, and sent through the log, so that all replicas forget the
    /// same sessions. Whenever a handle opens a session, the group forgets the least recently used
    /// sessions until it is within that handle's limit. So use the same limit on all handles,
    /// because one handle with a lower limit makes the group forget the others' sessions.
    #[must_use]
    pub fn sessions_max(&self, sessions_max: NonZeroU32) -> Self {
        Self { group: self.group.clone(), sessions_max }
    }

    /// Applies `command` once, and returns its output. If an attempt ends with an unknown result,
    /// as after the loss of a leader, this method repeats the write until the
    /// [timeout](Self::timeout).
    ///
    /// # Errors
    /// Fails as [`Replicated::write`] does, and also if the group has forgotten the session or the
    /// output of a repeated write. If [`Status::may_have_run`] is true, or if you drop the future,
    /// the command is applied at most once, perhaps later. Another call counts as a new write, so
    /// it could apply the command a second time.
    pub async fn write(&self, command: S::Command) -> Result<S::Output, Status> {
        let mut forgotten = Forgotten::default();
        let mut result = self.write_in_any_session(command, &mut forgotten).await;

        if let Err(status) = &mut result
            && forgotten.is_table_too_small()
        {
            status.message.insert_str(0, TABLE_TOO_SMALL);
        }
        result
    }

    /// Writes `command`, in a new session each time that it has certainly not run in the last one.
    async fn write_in_any_session(
        &self,
        mut command: S::Command,
        forgotten: &mut Forgotten,
    ) -> Result<S::Output, Status> {
        let began = self.runtime().now().mono;
        let slot = self.group.router.slots.take();

        loop {
            let session = self.session_id(&slot.session, forgotten, began).await?;
            let request = Cbor::new(SessionCommand::InSession(slot.write_id(session), command));

            match self.repeat(&request, began).await? {
                SessionReply::Output(output) => return Ok(output),
                SessionReply::NoOutput => return Err(unknown(NO_OUTPUT)),
                SessionReply::UnknownSession => forgotten.0.push(session),
                SessionReply::Opened(_) => return Err(wrong_reply()),
            }

            // A command need not be `Clone`, so the next session takes it out of this request.
            command = match owned(request) {
                SessionCommand::InSession(_, command) => command,
                SessionCommand::OpenSession { .. } => unreachable!("the request is a write"),
            };
        }
    }

    /// Returns the id of `session`. Opens it first, if it has no id or only a `forgotten` one.
    async fn session_id(
        &self,
        session: &Arc<SharedSession>,
        forgotten: &Forgotten,
        began: Instant,
    ) -> Result<SessionId, Status> {
        if let Some(id) = forgotten.usable_id(session) {
            return Ok(id);
        }

        // Wait in a task: a caller that stops polling would keep the lock from the other writes.
        let (mut sender, receiver) = oneshot::channel();
        let handle = self.clone();
        let session = session.clone();
        let forgotten = forgotten.clone();
        self.runtime().spawn(async move {
            let opened = handle.open_shared(&session, &forgotten, began).map(Some);
            let abandoned = sender.closed().map(|()| None);
            if let Some(result) = or(abandoned, opened).await {
                let _wanted_or_not = sender.send(result);
            }
        });

        let result = unconstrained(receiver).await;
        // After the node has ended, nothing above waits.
        self.runtime().cooperate().await;
        result.unwrap_or_else(|_| Err(ended()))
    }

    /// Opens `session` and returns its id, unless another write does so first.
    async fn open_shared(
        &self,
        session: &SharedSession,
        forgotten: &Forgotten,
        began: Instant,
    ) -> Result<SessionId, Status> {
        let deadline = began + self.group.timeout;
        let locked = self.runtime().timeout_at(deadline, session.opening.lock());
        let _opening = locked.await.map_err(|_| self.no_session())?;

        // The write that has held the lock before may have opened the session.
        if let Some(id) = forgotten.usable_id(session) {
            return Ok(id);
        }

        if forgotten.is_table_too_small() {
            self.back_off(began).await;
        }
        let id = self.open(began).await?;
        *lock(&session.id) = Some(id);
        Ok(id)
    }

    /// Sleeps for a random time that grows with the wait so far. Without it, new sessions could
    /// keep pushing each other out of the table before their first writes.
    async fn back_off(&self, began: Instant) {
        let runtime = self.runtime();
        let elapsed = runtime.now().mono.since(began);
        let remaining = self.group.timeout.saturating_sub(elapsed);
        // At least half of the remaining time stays for the write itself.
        let pause_max = elapsed.min(remaining / 2);

        let percent = runtime.rng().below(100);
        runtime.sleep(pause_max / 100 * percent).await;
    }

    /// Opens a session. A repetition can leave an unused one, which the table forgets in its turn.
    async fn open(&self, began: Instant) -> Result<SessionId, Status> {
        let random = self.runtime().seed();
        let request = SessionCommand::OpenSession { random, sessions_max: self.sessions_max };
        let mut failure = match self.repeat(&Cbor::new(request), began).await {
            Ok(SessionReply::Opened(id)) => return Ok(id),
            Ok(_) => wrong_reply(),
            Err(status) => status,
        };

        if failure.code == Code::SchemaMismatch {
            failure.message.insert_str(0, "the group seems to run without `Once`: ");
        }
        // Even if a session was opened, the caller's command was not sent in it.
        Err(Status::never_ran(failure.code, failure.message))
    }

    /// Sends `request` until it is answered. Returns [`SessionReply::UnknownSession`] only if no
    /// attempt may have run. The router reports each such attempt, as [`Write`] is not idempotent.
    ///
    /// Each attempt gets all the remaining time, so a leader that is only slow gets no copies.
    async fn repeat(
        &self,
        request: &Cbor<SessionCommand<S::Command>>,
        began: Instant,
    ) -> Result<SessionReply<S::Output>, Status> {
        let Replicated { router, timeout, .. } = &self.group;
        let mut may_have_run = false;

        loop {
            let attempt = router.ask_since::<Write<Once<S>>, _, _>(request, began, *timeout);
            let failure = match attempt.await {
                // The group may have applied an earlier attempt before it forgot the session.
                Ok(SessionReply::UnknownSession) if may_have_run => return Err(unknown(FORGOTTEN)),
                Ok(reply) => return Ok(reply),
                // The result is unknown, and the session makes it safe to ask again.
                Err(status) if status.may_have_run() && is_transient(status.code) => status,
                // An attempt that never ran says nothing about the earlier ones.
                Err(status) if may_have_run => return Err(status.having_run()),
                Err(status) => return Err(status),
            };
            may_have_run = true;

            let elapsed = self.runtime().now().mono.since(began);
            let pause = pause_after(elapsed);
            if elapsed + pause >= *timeout {
                return Err(failure);
            }
            self.runtime().sleep(pause).await;
        }
    }

    /// Returns the error of a write that has waited in vain while another one opens its session.
    fn no_session(&self) -> Status {
        if self.runtime().has_ended() {
            return ended();
        }

        let name = self.group.router.name();
        let timeout = self.group.timeout;
        let why =
            format!("{name:?} is slow or has no leader: no session was opened in {timeout:?}");
        Status::never_ran(Code::Unavailable, why)
    }

    fn runtime(&self) -> &NodeRuntime {
        &self.group.router.peers.runtime
    }
}

/// The sessions in which the group has refused one write, because it did not know them.
#[derive(Clone, Default)]
struct Forgotten(Vec<SessionId>);

impl Forgotten {
    /// Returns the id of `session`. Removes it instead if it is one of these.
    fn usable_id(&self, session: &SharedSession) -> Option<SessionId> {
        let mut id = lock(&session.id);
        id.take_if(|id| self.0.contains(id));
        *id
    }

    /// The first session may just have been idle, but a second one was opened during this write.
    fn is_table_too_small(&self) -> bool {
        self.0.len() > 1
    }
}

fn unknown(why: &str) -> Status {
    Status::new(Code::Unavailable, why).having_run()
}

fn wrong_reply() -> Status {
    Status::new(Code::Internal, "the leader's reply does not fit the command of the session")
}

impl<S: StateMachine> Deref for Sessions<S> {
    type Target = Replicated<Once<S>>;

    fn deref(&self) -> &Self::Target {
        &self.group
    }
}

impl<S: StateMachine> Clone for Sessions<S> {
    fn clone(&self) -> Self {
        Self { group: self.group.clone(), ..*self }
    }
}

impl<S: StateMachine> fmt::Debug for Sessions<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sessions").field(&self.group.router.name()).finish()
    }
}
