//! etcd's side: its processes, and the few messages of its gRPC API (`rpc.proto`) that are needed.

use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use prost::Message;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::Result;
use crate::cluster::{Client, Pairs};
use crate::process::Process;

/// Returns the line in which etcd states its version, or `None` if there is no etcd.
pub(crate) fn version() -> Result<Option<String>> {
    match Command::new("etcd").arg("--version").output() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        output => Ok(String::from_utf8(output?.stdout)?.lines().next().map(String::from)),
    }
}

/// Starts three members with their data in `folder`, and waits until each takes a write.
pub(crate) async fn start(folder: &Path) -> Result<(Vec<Process>, Vec<Client>)> {
    let urls = free_urls(6)?;
    let (for_peers, for_clients) = urls.split_at(3);
    let all = Vec::from_iter(for_peers.iter().zip(0..).map(|(url, name)| format!("{name}={url}")));
    let mut processes = Vec::new();
    let mut clients = Vec::new();
    for (name, (peer, client)) in for_peers.iter().zip(for_clients).enumerate() {
        let mut command = Command::new("etcd");
        let name = name.to_string();
        command.args(["--name", &name, "--initial-cluster", &all.join(",")]);
        command.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]);
        command.args(["--listen-client-urls", client, "--advertise-client-urls", client]);
        command.arg("--data-dir").arg(folder.join(name));
        processes.push(Process(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?));
        clients.push(Client::Etcd(Member(Endpoint::from_shared(client.clone())?.connect_lazy())));
    }
    let ready = async {
        for client in &clients {
            while client.write(vec![("ready".into(), String::new())]).await.is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), ready).await.map_err(|_| "etcd did not start")?;
    Ok((processes, clients))
}

/// Returns URLs with ports of loopback that were free a moment ago.
fn free_urls(count: usize) -> io::Result<Vec<String>> {
    let bound = (0..count).map(|_| TcpListener::bind("127.0.0.1:0"));
    let bound = bound.collect::<io::Result<Vec<_>>>()?;
    bound.iter().map(|it| Ok(format!("http://{}", it.local_addr()?))).collect()
}

/// The connection to one member.
#[derive(Clone)]
pub(crate) struct Member(Channel);

impl Member {
    /// Writes one pair with `Put`, and several with a transaction.
    pub(crate) async fn write(&self, pairs: Pairs) -> Result<()> {
        let mut puts = Vec::from_iter(pairs.into_iter().map(|(key, value)| Put { key, value }));
        if puts.len() == 1 {
            return self.call("/etcdserverpb.KV/Put", puts.remove(0)).await;
        }
        let success = puts.into_iter().map(|put| Operation { put: Some(put) }).collect();
        self.call("/etcdserverpb.KV/Txn", Transaction { success }).await
    }

    /// Reads one key with `Range`, which is linearizable by default.
    pub(crate) async fn read(&self, key: String) -> Result<Option<String>> {
        let mut found: Found = self.call("/etcdserverpb.KV/Range", Range { key }).await?;
        Ok(found.pairs.pop().map(|pair| pair.value))
    }

    pub(crate) async fn leads(&self) -> Result<bool> {
        let status: Status = self.call("/etcdserverpb.Maintenance/Status", ()).await?;
        Ok(status.header.is_some_and(|header| header.member_id == status.leader))
    }

    async fn call<R: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: impl Message + 'static,
    ) -> Result<R> {
        let mut grpc = tonic::client::Grpc::new(self.0.clone());
        grpc.ready().await?;
        let reply = grpc.unary(tonic::Request::new(request), path.parse()?, ProstCodec::default());
        Ok(reply.await?.into_inner())
    }
}

#[derive(Message)]
struct Put {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
struct Operation {
    #[prost(message, optional, tag = "2")]
    put: Option<Put>,
}

#[derive(Message)]
struct Transaction {
    #[prost(message, repeated, tag = "2")]
    success: Vec<Operation>,
}

#[derive(Message)]
struct Range {
    #[prost(string, tag = "1")]
    key: String,
}

#[derive(Message)]
struct Found {
    #[prost(message, repeated, tag = "2")]
    pairs: Vec<Pair>,
}

#[derive(Message)]
struct Pair {
    #[prost(string, tag = "5")]
    value: String,
}

#[derive(Message)]
struct Status {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}
