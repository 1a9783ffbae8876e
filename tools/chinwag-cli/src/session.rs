//! [`Session`]: the tool's connection to the cluster, and its requests to members.

use std::fmt;
use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use chinwag_admin::Administration;
use chinwag_tokio::error::ConnectError;
use chinwag_tokio::messages::{Message, Payload};
use chinwag_tokio::security::RefusalReason;
use chinwag_tokio::server::Handler;
use chinwag_tokio::{Code, Guest, Member, NodeId, Status, View};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use rkyv::api::high::HighDeserializer;
use rkyv::rancor::Error;
use rkyv::{Archive, Deserialize};

use crate::args::{Args, Command};
use crate::connect::connect;
use crate::names::Names;

/// The service by which a member streams its member list to a guest.
pub(crate) const GUESTS_SERVICE: &str = "chinwag.guests";

/// File descriptors that the process needs beside its connections to members.
const DESCRIPTORS_RESERVED: u64 = 16;

/// A connected guest, and how its answers are printed.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) guest: Guest,
    /// The cluster's name.
    pub(crate) cluster: String,
    pub(crate) timeout: Duration,
    pub(crate) json: bool,
    /// The number of members that are asked at the same time.
    visits_max: usize,
}

/// A reply that can be deserialized from its archived form.
pub(crate) trait Answer:
    Payload + Archive<Archived: Deserialize<Self, HighDeserializer<Error>>> + Sized
{
}

impl<T: Payload> Answer for T where T: Archive<Archived: Deserialize<T, HighDeserializer<Error>>> {}

/// One member's result in a request to several members.
pub(crate) struct Answered<R> {
    pub(crate) member: Member,
    /// The time from the first question to any member until this answer.
    pub(crate) took: Duration,
    pub(crate) result: Result<R, Status>,
}

impl Session {
    pub(crate) async fn begin(args: &Args) -> Result<Self, Failure> {
        let cluster = &args.cluster;
        // The other half is for connections that are still closing, and for those of browsers.
        let visits_max = descriptors_max().saturating_sub(DESCRIPTORS_RESERVED) / 2;
        let visits_max = usize::try_from(visits_max).unwrap_or(usize::MAX).max(1);
        let patience =
            if let Command::Init { wait } = args.command { wait } else { Duration::ZERO };
        let guest = connect(cluster, patience).await?;
        Ok(Self {
            guest,
            cluster: cluster.name.clone(),
            timeout: cluster.timeout,
            json: args.json,
            visits_max,
        })
    }

    #[cfg(test)]
    pub(crate) fn of_test(guest: Guest, timeout: Duration) -> Self {
        Self { guest, cluster: String::new(), timeout, json: false, visits_max: usize::MAX }
    }

    /// Returns this session with a fifth of its timeout, for answers that a command can do without.
    pub(crate) fn with_short_timeout(&self) -> Self {
        Self { timeout: self.timeout / 5, ..self.clone() }
    }

    /// Returns the names in the guest's view.
    pub(crate) fn names(&self) -> Names {
        Names::of(&self.guest.members())
    }

    /// Returns the words for `member` in a sentence.
    pub(crate) fn title(&self, member: &Member) -> String {
        self.names().title_of(member)
    }

    /// Asks one member.
    pub(crate) async fn ask<M, R>(&self, id: NodeId, question: &M) -> Result<R, Status>
    where
        M: Message<Reply = R>,
        R: Answer,
        Administration: Handler<M>,
    {
        let client = self.guest.client::<Administration>(id).timeout(self.timeout);
        taken_out(&client.call(question).await?)
    }

    /// Asks every member. The answers are in the order of the ids.
    pub(crate) async fn ask_all<M, R>(&self, question: &M) -> Vec<Answered<R>>
    where
        M: Message<Reply = R>,
        R: Answer,
        Administration: Handler<M>,
    {
        self.visit(|_| true, |id| self.ask(id, question)).await
    }

    /// Runs `ask` for each member that satisfies `is_asked`, for as many at once as the file
    /// descriptors allow. The answers are in the order of the ids.
    pub(crate) async fn visit<R, F: Future<Output = Result<R, Status>>>(
        &self,
        is_asked: impl Fn(NodeId) -> bool,
        ask: impl Fn(NodeId) -> F,
    ) -> Vec<Answered<R>> {
        let begun = self.guest.now().mono;
        let mut waiting = self.guest.members().members().to_vec();
        waiting.retain(|member| is_asked(member.id));
        let mut open = FuturesUnordered::new();
        let mut answers = Vec::new();
        loop {
            while self.may_visit(open.len())
                && let Some(member) = waiting.pop()
            {
                let asking = ask(member.id);
                open.push(async move { (member, asking.await) });
            }
            let Some((member, result)) = open.next().await else { break };
            self.release(member.id);
            answers.push(Answered { member, took: self.guest.now().mono.since(begun), result });
        }
        answers.sort_by_key(|answered| answered.member.id);
        answers
    }

    /// Returns whether another visit may begin beside `open` ones.
    fn may_visit(&self, open: usize) -> bool {
        if open == 0 || !self.lacks_descriptors() {
            return true;
        }

        // On a busy host, a released connection keeps its descriptor until its task has run.
        open < self.visits_max && self.guest.stats().connections < self.visits_max
    }

    /// Closes the connection to the member `id`, unless there are descriptors for all members.
    pub(crate) fn release(&self, id: NodeId) {
        if self.lacks_descriptors() {
            self.guest.disconnect(id);
        }
    }

    fn lacks_descriptors(&self) -> bool {
        self.guest.members().members().len() > self.visits_max
    }
}

/// Raises the limit on file descriptors as far as the system allows, and returns it.
#[cfg(unix)]
fn descriptors_max() -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    /// Some systems refuse more, whatever their hard limit is.
    const WANTED: u64 = 10_240;

    let limit = getrlimit(Resource::Nofile);
    let current = limit.current.unwrap_or(WANTED);
    let raised = limit.maximum.unwrap_or(WANTED).min(WANTED).max(current);
    let is_raised = setrlimit(Resource::Nofile, Rlimit { current: Some(raised), ..limit }).is_ok();
    if is_raised { raised } else { current }
}

#[cfg(not(unix))]
fn descriptors_max() -> u64 {
    10_240
}

pub(crate) fn taken_out<R: Answer>(answer: &View<R>) -> Result<R, Status> {
    rkyv::deserialize(&**answer)
        .map_err(|error: Error| Status::new(Code::Internal, error.to_string()))
}

/// Returns the answers, or the first member's error if all of them failed.
pub(crate) fn any_answered<R>(
    session: &Session,
    answers: Vec<Answered<R>>,
) -> Result<Vec<Answered<R>>, Failure> {
    match answers.first() {
        Some(Answered { member, result: Err(status), .. })
            if answers.iter().all(|answered| answered.result.is_err()) =>
        {
            Err(Failure::of(&session.title(member), status))
        }
        _ => Ok(answers),
    }
}

/// Returns whether the error came from the member itself, which shows that it is reachable.
pub(crate) fn is_answer(status: &Status) -> bool {
    use Code::{AppError, PermissionDenied, SchemaMismatch, UnknownMethod, UnknownService};
    matches!(
        status.code,
        AppError | PermissionDenied | SchemaMismatch | UnknownMethod | UnknownService
    )
}

/// Returns whether the member is running, but has no connection with the tool because their secrets
/// or certificates do not fit. Only the error's message says so.
pub(crate) fn has_unfit_credentials(status: &Status) -> bool {
    const REASONS: [RefusalReason; 8] = [
        RefusalReason::NotEncrypted,
        RefusalReason::OtherSecret,
        RefusalReason::OtherCredentials,
        RefusalReason::OwnRevoked,
        RefusalReason::OwnExpired,
        RefusalReason::OwnUntrusted,
        RefusalReason::OwnInvalid,
        RefusalReason::PeerUntrusted,
    ];

    REASONS.iter().any(|reason| status.message.contains(&reason.to_string()))
}

/// Returns whether the error means that the member is silent or gone, and not that it has refused.
pub(crate) fn is_silence(status: &Status) -> bool {
    use Code::{Cancelled, ConnectionLost, DeadlineExceeded, PeerGone, Unavailable};
    matches!(status.code, Cancelled | ConnectionLost | DeadlineExceeded | PeerGone | Unavailable)
}

/// Returns a readable reason for a failed request.
pub(crate) fn reason(status: &Status) -> String {
    match status.code {
        Code::UnknownService => {
            "its program has not added the extension `chinwag::admin::Admin`".into()
        }
        Code::UnknownMethod | Code::SchemaMismatch => {
            "it has another version of chinwag-admin than this tool".into()
        }
        Code::AppError => status.message.clone(),
        Code::PermissionDenied => format!("it refuses this caller: {}", status.message),
        _ => status.to_string(),
    }
}

/// Why a command failed: one line, and an exit code.
#[derive(Debug)]
pub(crate) enum Failure {
    /// No member answered or accepted the tool, or the connection options are invalid.
    Connect(ConnectError),
    /// The cluster or a member refused, or an argument does not fit the cluster.
    Refused(String),
    /// The combination of options is invalid.
    Usage(&'static str),
    /// The header of this name is given more than once.
    RepeatedHeader(String),
    /// Writing the output or another local operation failed.
    System(io::Error),
}

impl Failure {
    /// Creates the error for a failed request to the member with this [title](Names::title).
    pub(crate) fn of(title: &str, status: &Status) -> Self {
        Self::Refused(format!("node {title}: {}", reason(status)))
    }

    /// Creates the error for a failed access to the local file at `path`.
    pub(crate) fn of_file(path: &Path, error: &io::Error) -> Self {
        Self::System(io::Error::other(format!("{}: {error}", path.display())))
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            // A start error is a usage error, such as a seed that is not `host:port`.
            Self::Connect(ConnectError::Start(_)) | Self::Usage(_) | Self::RepeatedHeader(_) => {
                ExitCode::from(2)
            }
            Self::Connect(ConnectError::Refused(_)) | Self::Refused(_) | Self::System(_) => {
                ExitCode::FAILURE
            }
            Self::Connect(_) => ExitCode::from(3),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect(error) => error.fmt(f),
            Self::Refused(why) => f.write_str(why),
            Self::Usage(why) => f.write_str(why),
            Self::RepeatedHeader(name) => {
                write!(f, "the header `{name}` is given twice: drop one value, or join them")
            }
            Self::System(error) => error.fmt(f),
        }
    }
}
