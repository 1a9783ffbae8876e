//! [`Client`]: finds the leader, and tries again where that is safe.

use std::time::Duration;

use chinwag::{Cbor, Code, NodeRuntime, Status};

use crate::service::{Kv, KvClient, NotLeader};
use crate::types::Command;

/// The wait before another replica is asked.
const PAUSE: Duration = Duration::from_millis(5);

/// A client of the whole group.
#[derive(Debug)]
pub struct Client {
    replicas: Vec<chinwag::Client<Kv>>,
    /// The place in `replicas` of the one that is asked first.
    leader: usize,
    runtime: NodeRuntime,
    timeout: Duration,
}

impl Client {
    /// Returns a client of `replicas` that gives an operation up after `timeout`.
    pub fn new(
        replicas: impl IntoIterator<Item = chinwag::Client<Kv>>,
        runtime: NodeRuntime,
        timeout: Duration,
    ) -> Self {
        Self { replicas: replicas.into_iter().collect(), leader: 0, runtime, timeout }
    }

    /// Returns the id of the replica that answered last.
    pub fn leader(&self) -> Option<u64> {
        self.replicas.get(self.leader).map(|replica| replica.peer().get())
    }

    /// Sets `key`, or deletes it if `value` is `None`. Returns its earlier value.
    ///
    /// # Errors
    /// If the status [may have run](Status::may_have_run), the write may take effect. It is not
    /// sent again then, because it could overwrite a later one.
    pub async fn write(
        &mut self,
        key: &str,
        value: Option<&str>,
    ) -> Result<Option<String>, Status> {
        let command = &Cbor::new(Command { key: key.into(), value: value.map(Into::into) });
        self.ask(false, |replica| async move { replica.write(command).await }).await
    }

    /// Returns the value of `key`.
    ///
    /// # Errors
    /// No leader answered in time.
    pub async fn read(&mut self, key: &str) -> Result<Option<String>, Status> {
        let key = &Cbor::new(key.to_owned());
        self.ask(true, |replica| async move { replica.read(key).await }).await
    }

    async fn ask<F: Future<Output = Result<Cbor<Option<String>>, Status>>>(
        &mut self,
        is_idempotent: bool,
        call: impl Fn(KvClient) -> F,
    ) -> Result<Option<String>, Status> {
        let deadline = self.runtime.now().mono + self.timeout;
        let mut why = "there is no replica".to_owned();
        while self.runtime.now().mono < deadline
            && let Some(replica) = self.replicas.get(self.leader)
        {
            let status = match call(KvClient(replica.clone().until(deadline))).await {
                Ok(value) => return Ok(value.into_inner()),
                Err(status) => status,
            };
            let refusal = status.app_error::<NotLeader>();
            let hint = refusal.as_ref().and_then(|refusal| refusal.leader);
            let hinted = self.replicas.iter().position(|it| Some(it.peer().get()) == hint);
            self.leader = hinted.unwrap_or((self.leader + 1) % self.replicas.len());
            if refusal.is_none() && status.may_have_run() && !is_idempotent {
                return Err(status);
            }
            why = status.message;
            self.runtime.sleep(PAUSE).await;
        }
        Err(Status::never_ran(Code::Unavailable, format!("no leader answered in time: {why}")))
    }
}
