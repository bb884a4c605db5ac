//! A baseline for the design that Rollcall replaces: for every call, a dispatcher takes a lock in
//! Redis, picks the least loaded device and releases the lock.
//!
//! Only dispatching is measured. The call itself is not made.

use std::time::Duration;

use anyhow::{Context, ensure};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use crate::{
    limits::{DISPATCHERS, LOCK_LEASE, LOCK_RETRIES, TUNING},
    load::{self, Caller},
    registry::redis::{Durability, Redis},
};

const LOCK: &str = "lock";
const LOADS: &str = "loads";
/// The release script recommended by Redis, which lets only the lock's owner release it.
const RELEASE: &str =
    "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end";

/// A Redis server with a sorted set of devices by load, and the workers' retry delay for the lock.
pub(crate) struct RedisLock {
    redis: Redis,
    retry: Duration,
}

impl RedisLock {
    /// Starts Redis and selects the retry delay with the highest throughput.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let mut started = Self { redis: Redis::start(Durability::None).await?, retry: Duration::ZERO };
        let mut connection = started.connect().await?;
        for number in 0..crate::limits::DEVICES_PER_NODE * 3 {
            connection.ask(&["ZADD", LOADS, "0", &format!("device-{number}")]).await?;
        }
        let mut best = (0.0, Duration::ZERO);
        for retry in LOCK_RETRIES {
            started.retry = retry;
            let rate = load::rate(started.workers().await?, TUNING).await?;
            if rate > best.0 {
                best = (rate, retry);
            }
        }
        started.retry = best.1;
        Ok(started)
    }

    /// Returns the selected retry delay.
    pub(crate) fn retry(&self) -> Duration {
        self.retry
    }

    async fn connect(&self) -> anyhow::Result<Connection> {
        let stream = TcpStream::connect(("127.0.0.1", self.redis.port())).await?;
        stream.set_nodelay(true)?;
        Ok(Connection { stream: BufReader::new(stream), request: Vec::new() })
    }

    /// Creates the workers, each with a dedicated connection.
    pub(crate) async fn workers(&self) -> anyhow::Result<Vec<Worker>> {
        let mut workers = Vec::new();
        for number in 0..DISPATCHERS {
            let token = format!("worker-{number}");
            workers.push(Worker { connection: self.connect().await?, token, retry: self.retry });
        }
        Ok(workers)
    }

    /// Stops Redis and removes its data.
    pub(crate) fn finish(self) -> anyhow::Result<()> {
        self.redis.finish()
    }
}

/// A worker that dispatches calls sequentially.
pub(crate) struct Worker {
    connection: Connection,
    token: String,
    retry: Duration,
}

impl Caller for Worker {
    async fn call(&mut self) -> anyhow::Result<u64> {
        let (redis, lease) = (&mut self.connection, LOCK_LEASE.as_millis().to_string());
        while redis.ask(&["SET", LOCK, &self.token, "NX", "PX", &lease]).await?.is_none() {
            tokio::time::sleep(self.retry).await;
        }
        let device = redis.ask(&["ZRANGE", LOADS, "0", "0"]).await?.context("Redis returned no device")?;
        redis.ask(&["ZINCRBY", LOADS, "1", &device]).await?;
        redis.ask(&["EVAL", RELEASE, "1", LOCK, &self.token]).await?;
        redis.ask(&["ZINCRBY", LOADS, "-1", &device]).await?;
        Ok(1)
    }
}

/// A Redis connection without pipelining.
struct Connection {
    stream: BufReader<TcpStream>,
    request: Vec<u8>,
}

impl Connection {
    /// Sends a command and returns its reply. A one-element array yields that element, and nil
    /// yields `None`.
    async fn ask(&mut self, words: &[&str]) -> anyhow::Result<Option<String>> {
        self.request.clear();
        self.request.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
        for word in words {
            self.request.extend_from_slice(format!("${}\r\n{word}\r\n", word.len()).as_bytes());
        }
        self.stream.get_mut().write_all(&self.request).await?;
        let mut head = self.line().await?;
        if let Some(entries) = head.strip_prefix('*') {
            ensure!(entries == "1", "expected 1 array entry from Redis, got {entries}");
            head = self.line().await?;
        }
        ensure!(!head.starts_with('-'), "Redis returned an error: {head}");
        let Some(bytes) = head.strip_prefix('$') else { return Ok(Some(head)) };
        let Ok(bytes) = bytes.parse::<usize>() else { return Ok(None) };
        let mut text = vec![0; bytes + 2];
        self.stream.read_exact(&mut text).await?;
        text.truncate(bytes);
        Ok(Some(String::from_utf8(text)?))
    }

    async fn line(&mut self) -> anyhow::Result<String> {
        let mut line = String::new();
        self.stream.read_line(&mut line).await?;
        Ok(line.trim_end().to_owned())
    }
}
