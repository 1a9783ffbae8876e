//! [`Session`]: the guest that asks, and whom it asks.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use chinwag_admin::{Administration, GoneMember};
use chinwag_tokio::{
    Certificates, Code, ConnectError, Guest, Handler, Member, Message, NodeId, Payload, Secret,
    SecretError, Status, View,
};
use rkyv::api::high::HighDeserializer;
use rkyv::rancor::Error;
use rkyv::{Archive, Deserialize};

use crate::args::{Args, Certificate};

/// A connected guest, and how its answers are printed.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) guest: Guest,
    /// The cluster's name.
    pub(crate) cluster: String,
    pub(crate) timeout: Duration,
    pub(crate) json: bool,
}

/// What a node answers, which is taken out of its archive.
pub(crate) trait Answer:
    Payload + Archive<Archived: Deserialize<Self, HighDeserializer<Error>>> + Sized
{
}

impl<T: Payload> Answer for T where T: Archive<Archived: Deserialize<T, HighDeserializer<Error>>> {}

/// How one of several members has answered.
pub(crate) struct Answered<R> {
    pub(crate) member: Member,
    /// From the question to the answer.
    pub(crate) took: Duration,
    pub(crate) result: Result<R, Status>,
}

impl Session {
    pub(crate) async fn begin(args: &Args) -> Result<Self, Failure> {
        let cluster = &args.cluster;
        let mut builder = Guest::builder(cluster.seeds.iter().cloned()).cluster(&cluster.name);
        let certificates = certificates(&cluster.certificate)?;
        let mut secrets = cluster.secrets.iter().map(|file| read_secret(file));
        if let Some(first) = secrets.next() {
            builder = builder.secret(first?);
        } else if certificates.is_some() {
            // The cluster's secret is for datagrams then, and a guest sends none.
            let any = Secret::generate().map_err(|error| Failure::Refused(error.to_string()))?;
            builder = builder.secret(any);
        }
        for secret in secrets {
            builder = builder.also_accept(secret?);
        }
        if let Some(certificates) = certificates {
            builder = builder.certificates(certificates);
        }
        if let Some(id) = cluster.certificate.own_id {
            builder = builder.id(id);
        }
        let guest = builder.connect().await.map_err(Failure::Connect)?;
        let (name, timeout) = (cluster.name.clone(), cluster.timeout);
        Ok(Self { guest, cluster: name, timeout, json: args.json })
    }

    /// The live member with this id.
    pub(crate) fn member(&self, id: NodeId) -> Result<Member, Failure> {
        let members = self.guest.members();
        members.get(id).cloned().ok_or_else(|| {
            let ids = members.members().iter().map(|member| member.id.to_string());
            let ids = ids.collect::<Vec<_>>().join(", ");
            Failure::Refused(format!("no live member has the id {id}; there are: {ids}"))
        })
    }

    /// The members that died or left, as the guest's own view has them: this needs no `Admin`.
    pub(crate) fn gone(&self) -> Vec<GoneMember> {
        let now = self.guest.now();
        self.guest.members().gone().iter().map(|gone| GoneMember::new(gone, now)).collect()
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

    /// Asks every member at once. The answers are in the order of the members.
    pub(crate) async fn ask_all<M, R>(&self, question: &M) -> Result<Vec<Answered<R>>, Failure>
    where
        M: Message<Reply = R>,
        R: Answer,
        Administration: Handler<M>,
    {
        self.ask_some(question, |_| true).await
    }

    /// Asks every member whose id satisfies `is_asked`, as [`Session::ask_all`].
    pub(crate) async fn ask_some<M, R>(
        &self,
        question: &M,
        is_asked: impl Fn(NodeId) -> bool,
    ) -> Result<Vec<Answered<R>>, Failure>
    where
        M: Message<Reply = R>,
        R: Answer,
        Administration: Handler<M>,
    {
        let (view, begun) = (self.guest.members(), self.guest.now().mono);
        let ids = view.members().iter().map(|member| member.id).filter(|id| is_asked(*id));
        let members = self.guest.fan_out::<Administration>(ids).timeout(self.timeout);
        let mut calls =
            members.begin(question).map_err(|status| Failure::Refused(status.to_string()))?;
        let mut answers = BTreeMap::new();
        while let Some((id, reply)) = calls.next().await {
            let took = self.guest.now().mono.since(begun);
            answers.insert(id, (took, reply.and_then(|reply| taken_out(&reply))));
        }
        let answered = view.members().iter().filter_map(|member| {
            let (took, result) = answers.remove(&member.id)?;
            Some(Answered { member: member.clone(), took, result })
        });
        Ok(answered.collect())
    }
}

fn certificates(given: &Certificate) -> Result<Option<Certificates>, Failure> {
    let Certificate { cert, private_key, ca, crl, trust_domain, .. } = given;
    let certificates = match (cert, private_key, ca) {
        (Some(cert), Some(key), Some(ca)) => Certificates::new(trust_domain, cert, key, ca),
        (None, None, None) if crl.is_none() => return Ok(None),
        _ => return Err(Failure::Usage("a certificate needs `--cert`, `--key` and `--ca`")),
    };
    Ok(Some(match crl {
        Some(crl) => certificates.revocation_lists(crl),
        None => certificates,
    }))
}

/// Reads a secret as nodes read it.
pub(crate) fn read_secret(file: &Path) -> Result<Secret, Failure> {
    Secret::from_file(file).map_err(|error| match error {
        SecretError::Format => Failure::Refused(format!("{}: {error}", file.display())),
        _ => Failure::Refused(error.to_string()),
    })
}

fn taken_out<R: Answer>(answer: &View<R>) -> Result<R, Status> {
    rkyv::deserialize(&**answer)
        .map_err(|error: Error| Status::new(Code::Internal, error.to_string()))
}

/// The answers, if there is any; otherwise the failure of the first member.
pub(crate) fn any_answered<R>(answers: Vec<Answered<R>>) -> Result<Vec<Answered<R>>, Failure> {
    match answers.first() {
        Some(Answered { member, result: Err(status), .. })
            if answers.iter().all(|answered| answered.result.is_err()) =>
        {
            Err(Failure::of(member.id, status))
        }
        _ => Ok(answers),
    }
}

/// Whether a failure is what a member has answered: it is there, and does not do what it was asked.
pub(crate) fn is_answer(status: &Status) -> bool {
    use Code::{AppError, SchemaMismatch, UnknownMethod, UnknownService};
    matches!(status.code, AppError | SchemaMismatch | UnknownMethod | UnknownService)
}

/// Why a member did not answer, for people.
pub(crate) fn reason(status: &Status) -> String {
    match status.code {
        Code::UnknownService => {
            "its program has not added the extension `chinwag_admin::Admin`".into()
        }
        Code::UnknownMethod | Code::SchemaMismatch => {
            "it has another version of chinwag-admin than this tool".into()
        }
        Code::AppError => status.message.clone(),
        _ => status.to_string(),
    }
}

/// Why a command failed: one line, and an exit code.
#[derive(Debug)]
pub(crate) enum Failure {
    /// No member was reached, or none can be with these options.
    Connect(ConnectError),
    /// The cluster or a member refused, or an argument does not fit the cluster.
    Refused(String),
    /// Options do not fit each other.
    Usage(&'static str),
    /// The output could not be written, or another thing of this host failed.
    System(io::Error),
}

impl Failure {
    /// The member `id` did not do what it was asked for.
    pub(crate) fn of(id: NodeId, status: &Status) -> Self {
        Self::Refused(format!("node {id}: {}", reason(status)))
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            // Such as a seed that is not `host:port`.
            Self::Connect(ConnectError::Start(_)) | Self::Usage(_) => ExitCode::from(2),
            Self::Connect(_) => ExitCode::from(3),
            Self::Refused(_) | Self::System(_) => ExitCode::FAILURE,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect(error) => error.fmt(f),
            Self::Refused(why) => f.write_str(why),
            Self::Usage(why) => f.write_str(why),
            Self::System(error) => error.fmt(f),
        }
    }
}
