//! The etcd baseline: three members on loopback with fsync enabled, driven by single puts or by
//! transactions of many puts.

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{Process, Scratch, wait_until};
use tonic::{
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use super::{peer_process, subject};
use crate::load::Caller;

/// The subset of etcd's `etcdserverpb.KV` messages that the benchmark uses.
mod wire {
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct PutRequest {
        #[prost(bytes = "vec", tag = "1")]
        pub(super) key: Vec<u8>,
        #[prost(bytes = "vec", tag = "2")]
        pub(super) value: Vec<u8>,
    }
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct PutResponse {}
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct RequestOp {
        #[prost(message, optional, tag = "2")]
        pub(super) put: Option<PutRequest>,
    }
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct TxnRequest {
        #[prost(message, repeated, tag = "2")]
        pub(super) success: Vec<RequestOp>,
    }
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct TxnResponse {
        #[prost(bool, tag = "2")]
        pub(super) succeeded: bool,
    }
}

/// A running etcd cluster.
pub(crate) struct Etcd {
    channels: Vec<Channel>,
    _processes: Vec<Process>,
    scratch: Scratch,
}

impl Etcd {
    /// Starts the cluster and waits until a put commits.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let program = peer_process::find_or_install("etcd", "etcd-server").await?;
        let scratch = Scratch::new("bench-etcd")?;
        let ports = peer_process::free_ports(6)?;
        let (clients, peers) = ports.split_at(3);
        let url = |port: &u16| format!("http://127.0.0.1:{port}");
        let members: Vec<String> =
            (0..3).zip(peers).map(|(number, port)| format!("e{number}={}", url(port))).collect();
        let mut processes = Vec::new();
        for (number, (client, peer)) in clients.iter().zip(peers).enumerate() {
            let name = format!("e{number}");
            let flags = [
                ("--name", name.clone()),
                ("--data-dir", scratch.path().join(&name).display().to_string()),
                ("--listen-client-urls", url(client)),
                ("--advertise-client-urls", url(client)),
                ("--listen-peer-urls", url(peer)),
                ("--initial-advertise-peer-urls", url(peer)),
                ("--initial-cluster", members.join(",")),
                ("--log-level", "error".to_owned()),
            ];
            let arguments: Vec<String> =
                flags.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]).collect();
            processes.push(peer_process::start(&name, &program, &arguments, scratch.path())?);
        }
        let mut channels = Vec::new();
        for port in clients {
            peer_process::listens(*port).await?;
            let endpoint = Endpoint::from_shared(url(port))?.tcp_nodelay(true);
            // Use two connections per member, so that client-side lock contention is not the
            // bottleneck.
            channels.push(endpoint.connect().await?);
            channels.push(endpoint.connect().await?);
        }
        let etcd = Self { channels, _processes: processes, scratch };
        let mut put = etcd.puts(1);
        let put = put.first_mut().context("failed to create an etcd caller")?;
        wait_until("etcd commits a put", rollcall_cluster_tests::FORM_TIMEOUT, async || put.call().await)
            .await?;
        Ok(etcd)
    }

    /// Returns `callers` callers, spread over all members, that put one key at a time.
    pub(crate) fn puts(&self, callers: usize) -> Vec<EtcdCaller> {
        self.callers(callers, 1)
    }

    /// Returns `callers` callers that put `keys` keys per transaction.
    pub(crate) fn transactions(&self, callers: usize, keys: usize) -> Vec<EtcdCaller> {
        self.callers(callers, keys)
    }

    fn callers(&self, callers: usize, keys: usize) -> Vec<EtcdCaller> {
        let caller = |number: usize| EtcdCaller {
            client: Grpc::new(self.channels[number % self.channels.len()].clone()),
            next: (number as u64) << 32,
            keys,
        };
        (0..callers).map(caller).collect()
    }

    /// Stops the cluster and removes its data.
    pub(crate) fn finish(self) -> anyhow::Result<()> {
        drop(self._processes);
        self.scratch.discard()
    }
}

/// Puts new keys, singly or in transactions.
pub(crate) struct EtcdCaller {
    client: Grpc<Channel>,
    next: u64,
    keys: usize,
}

impl EtcdCaller {
    /// Returns a put of a new key, about the size of a session record.
    fn put(&mut self) -> wire::PutRequest {
        self.next += 1;
        wire::PutRequest { key: subject::device_id(self.next).into_bytes(), value: vec![b'x'; 100] }
    }
}

impl Caller for EtcdCaller {
    async fn call(&mut self) -> anyhow::Result<u64> {
        self.client.ready().await?;
        if self.keys == 1 {
            let request = tonic::Request::new(self.put());
            let path = PathAndQuery::from_static("/etcdserverpb.KV/Put");
            let _: tonic::Response<wire::PutResponse> =
                self.client.unary(request, path, ProstCodec::default()).await?;
            return Ok(1);
        }
        let success = (0..self.keys).map(|_| wire::RequestOp { put: Some(self.put()) }).collect();
        let request = tonic::Request::new(wire::TxnRequest { success });
        let path = PathAndQuery::from_static("/etcdserverpb.KV/Txn");
        let answer: tonic::Response<wire::TxnResponse> =
            self.client.unary(request, path, ProstCodec::default()).await?;
        ensure!(answer.into_inner().succeeded, "an unconditional etcd transaction failed");
        Ok(self.keys as u64)
    }
}
