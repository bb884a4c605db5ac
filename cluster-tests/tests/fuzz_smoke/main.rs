//! A short, deterministic version of `cluster-tests/fuzz`.
//!
//! Feeds mutated input to each decoder and to the ports of a real node. Invalid input must be
//! rejected without a panic, and the node must keep working.

mod caller_seeds;
mod contracts;
mod corpus;
mod credentials;
mod mqtt_seeds;
mod mutate;
mod readers;
mod seeds;
mod sekiro_seeds;
mod wire;

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::{Context, ensure};
use bytes::Bytes;
use contracts::{Contracts, Method};
use corpus::Seeds;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use prost::decode_length_delimiter;
use rand::{Rng, SeedableRng, rngs::StdRng};
use readers::messages;
use rollcall_cluster_tests::{ClusterPlan, DeviceBuilder, SPREAD_TIMEOUT};
use tonic::transport::Endpoint;

/// A fixed random seed, which makes failures reproducible.
const SEED: u64 = 0x0ddb_17e5;
/// The number of inputs per decoder.
const READS: usize = 4_000;
/// The number of streams per client-streaming method.
const STREAMS: usize = 60;
/// The number of requests per method that takes a single message.
const REQUESTS: usize = 64;
const CONCURRENCY: usize = 16;

/// Returns `tries`, multiplied by five if `ROLLCALL_LONG` is set, as it is by `.ci/release-check`.
fn times(tries: usize) -> usize {
    if std::env::var_os("ROLLCALL_LONG").is_some() { 5 * tries } else { tries }
}

/// Methods that are not fuzzed, because they are destructive by design. A cluster trusts its
/// members, which write the log and the access rules, and an operator may stop a node.
const EXCLUDED_METHODS: [&str; 4] = [
    "/rollcall.peer.v1.RaftService/",
    "/rollcall.peer.v1.MembershipService/Propose",
    "/rollcall.peer.v1.MembershipService/Join",
    "/rollcall.v1.ClusterService/DrainNode",
];

/// A decoder's name (also the name of its fuzz target), its function and its seeds.
type Reader = (&'static str, fn(&[u8]) -> bool, Seeds);

fn all_readers() -> anyhow::Result<[Reader; 23]> {
    let contracts = Contracts::read()?;
    let also_requests = |package, seeds| with_requests(&contracts, package, numbered(seeds));
    Ok([
        ("log_entry", readers::log_entry, numbered(seeds::log_entries())),
        ("log_chunk", readers::log_chunk, numbered(seeds::log_chunks())),
        ("snapshot_header", readers::snapshot_header, numbered(seeds::snapshot_headers())),
        ("command", readers::command, numbered(seeds::commands()?)),
        ("snapshot", readers::snapshot, numbered(seeds::snapshots())),
        ("manifest", readers::manifest, numbered(seeds::manifests())),
        (
            "device_frames",
            readers::device_frames,
            also_requests(".rollcall.device.v1.", seeds::device_frames())?,
        ),
        ("peer_frames", readers::peer_frames, also_requests(".rollcall.peer.v1.", seeds::peer_frames())?),
        ("api_requests", readers::api_requests, also_requests(".rollcall.v1.", seeds::api_requests())?),
        ("configuration", readers::configuration, numbered(seeds::configurations())),
        ("access_rules", readers::access_rules, numbered(seeds::access_rules())),
        ("key_set", readers::key_set, numbered(vec![readers::authenticator::KEYS.into()])),
        ("authorization", readers::authorization, numbered(credentials::authorizations()?)),
        ("certificate", readers::certificate, numbered(credentials::certificates()?)),
        ("proxy_header", readers::proxy_header, numbered(seeds::proxy_headers())),
        ("mqtt_client", readers::mqtt_client, numbered(mqtt_seeds::clients())),
        ("sekiro_request", readers::sekiro_request, numbered(sekiro_seeds::requests())),
        ("sekiro_packets", readers::sekiro_packets, numbered(sekiro_seeds::packets())),
        ("sekiro_page", readers::sekiro_page, numbered(sekiro_seeds::pages())),
        ("invoke_stream", readers::invoke_stream, numbered(caller_seeds::invoke_streams()?)),
        ("http_call", readers::http_call, numbered(caller_seeds::http_calls())),
        ("device_file", readers::device_file, numbered(caller_seeds::device_files()?)),
        ("policy_file", readers::policy_file, numbered(caller_seeds::policy_files())),
    ])
}

fn numbered(seeds: Vec<Vec<u8>>) -> Seeds {
    seeds.into_iter().enumerate().map(|(number, seed)| (format!("seed-{number:02}"), seed)).collect()
}

/// Adds a request for each method of `package` to `seeds`, keyed by message name.
fn with_requests(contracts: &Contracts, package: &str, mut seeds: Seeds) -> anyhow::Result<Seeds> {
    for method in &contracts.methods {
        if let Some(name) = method.takes.strip_prefix(package) {
            seeds.insert(name.to_owned(), contracts.filled(&method.takes)?.swap_remove(0));
        }
    }
    Ok(seeds)
}

#[test]
fn decoders_do_not_panic_on_mutated_input() -> anyhow::Result<()> {
    for (name, reader, seeds) in all_readers()? {
        let mut rng = StdRng::seed_from_u64(SEED);
        let known = corpus::of(name)?;
        for bytes in known {
            reader(&bytes);
        }
        let seeds: Vec<_> = seeds.into_values().collect();
        for _ in 0..times(READS) {
            reader(&mutate::mutated(&seeds, &mut rng));
        }
    }
    Ok(())
}

#[test]
fn seeds_are_valid_and_present_in_corpus() -> anyhow::Result<()> {
    for (name, reader, seeds) in all_readers()? {
        for (file, seed) in &seeds {
            ensure!(reader(seed), "decoder {name} rejected its seed {file}");
        }
        corpus::holds(name, &seeds)?;
    }
    Ok(())
}

/// Checks the source text of the targets, because only `.ci/fuzz` compiles them. Each target is a
/// single function call.
#[test]
fn every_decoder_has_fuzz_target() -> anyhow::Result<()> {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz");
    let manifest = fs::read_to_string(fuzz.join("Cargo.toml"))?;
    for (name, ..) in all_readers()? {
        let target = fuzz.join("fuzz_targets").join(name).with_extension("rs");
        let text = fs::read_to_string(&target).with_context(|| target.display().to_string())?;
        ensure!(
            text.contains(&format!("readers::{name}(bytes)")),
            "fuzz target {name} does not call its decoder"
        );
        ensure!(
            manifest.contains(&format!("name = \"{name}\"")),
            "fuzz manifest does not list the target {name}"
        );
    }
    Ok(())
}

#[test]
fn every_service_message_is_covered_by_fuzz_target() -> anyhow::Result<()> {
    let known = [messages::DEVICES, messages::PEERS, messages::SERVICES].concat();
    for Method { path, takes, gives, .. } in Contracts::read()?.methods {
        for message in [takes, gives] {
            ensure!(known.iter().any(|(name, _)| *name == message), "{path}: add {message} to messages.rs");
        }
    }
    Ok(())
}

#[test]
fn every_command_and_snapshot_record_kind_has_seed() -> anyhow::Result<()> {
    let contracts = Contracts::read()?;
    let mut records = Vec::new();
    for snapshot in seeds::snapshots() {
        let mut rest = snapshot.as_slice();
        while !rest.is_empty() {
            let length = decode_length_delimiter(&mut rest)?;
            let (record, others) = rest.split_at_checked(length).context("truncated snapshot record")?;
            records.push(record.to_vec());
            rest = others;
        }
    }
    for (message, seeds) in [("Command", seeds::commands()?), ("SnapshotRecord", records)] {
        // Both messages set a single field, so the number in the first field key identifies the
        // kind.
        let kinds = seeds.iter().map(|seed| Ok((decode_length_delimiter(seed.as_slice())? >> 3) as i32));
        let kinds = kinds.collect::<anyhow::Result<BTreeSet<_>>>()?;
        for field in &contracts.message(&format!(".rollcall.storage.v1.{message}"))?.field {
            ensure!(kinds.contains(&field.number()), "missing seed for {message} of kind {}", field.name());
        }
    }
    Ok(())
}

/// Returns the messages of one stream. Valid messages come first, because the node would otherwise
/// close the stream before reading the mutated ones.
fn conversation(seeds: &[Vec<u8>], rng: &mut StdRng) -> Vec<Bytes> {
    let right = rng.random_range(0..=seeds.len());
    let right = seeds.iter().take(right).cloned();
    let wrong = (0..rng.random_range(1..4)).map(|_| mutate::mutated(seeds, rng)).collect::<Vec<_>>();
    right.chain(wrong).map(Bytes::from).collect()
}

/// Returns request streams with mutated messages for a method.
fn request_streams(
    method: &Method,
    contracts: &Contracts,
    rng: &mut StdRng,
) -> anyhow::Result<Vec<BoxStream<'static, Bytes>>> {
    let mut seeds = match method.path.as_str() {
        "/rollcall.device.v1.DeviceService/Attach" => seeds::device_frames(),
        "/rollcall.peer.v1.LinkService/Link" => seeds::link_packets(),
        "/rollcall.v1.InvokeService/Invoke"
        | "/rollcall.v1.StreamService/StreamReply"
        | "/rollcall.v1.InvokeService/Broadcast" => seeds::api_requests(),
        _ => Vec::new(),
    };
    seeds.extend(contracts.filled(&method.takes)?);
    if method.takes_many {
        // Keep the streams open, so that the node waits for more messages.
        let request_stream = |_| stream::iter(conversation(&seeds, rng)).chain(stream::pending()).boxed();
        return Ok((0..times(STREAMS)).map(request_stream).collect());
    }
    let wrong = (0..REQUESTS).map(|_| mutate::mutated(&seeds, rng)).collect::<Vec<_>>();
    // End each stream after one message, because the node waits for the end of the request.
    Ok(seeds.into_iter().chain(wrong).map(|request| stream::iter([request.into()]).boxed()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn node_survives_mutated_input_on_its_ports() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).start().await?;
    let node = cluster.node("n1")?;
    let device =
        DeviceBuilder::new("bystander", "bystanders").capacity(4).attach(&[node.device_url()]).await?;
    let (api, known) = (node.api()?, node.api()?.cluster().await?);
    let id = api.nodes().await?.first().map_or(0, |node| node.node_id);
    let member = [
        ("rollcall-cluster-id", known.cluster_id),
        ("rollcall-target-id", id.to_string()),
        ("rollcall-source-id", "2".to_owned()),
        ("rollcall-main-lane", "1".to_owned()),
    ];
    let contracts = Contracts::read()?;
    let mut rng = StdRng::seed_from_u64(SEED);
    for method in contracts
        .methods
        .iter()
        .filter(|it| !EXCLUDED_METHODS.iter().any(|prefix| it.path.starts_with(prefix)))
    {
        let (url, metadata) = match method.path.split('.').nth(1) {
            Some("device") => (node.device_url(), &[][..]),
            Some("peer") => (format!("http://{}", node.peer_addr()), &member[..]),
            _ => (node.api_url(), &[][..]),
        };
        let channel = Endpoint::from_shared(url)?.connect_lazy();
        let request_streams = request_streams(method, &contracts, &mut rng)?;
        let request_streams = stream::iter(request_streams)
            .map(|request_stream| wire::send(channel.clone(), &method.path, metadata, request_stream));
        let ended: Vec<_> = request_streams.buffer_unordered(CONCURRENCY).collect().await;
        ended.into_iter().collect::<anyhow::Result<()>>()?;
        device.attached(SPREAD_TIMEOUT).await?;
        api.echo("bystanders", "bystander")
            .await
            .with_context(|| format!("echo call failed after fuzzing {}", method.path))?;
        ensure!(node.is_running(), "{}: {}", method.path, node.output()?);
    }
    device.shutdown().await;
    cluster.finish().await
}
