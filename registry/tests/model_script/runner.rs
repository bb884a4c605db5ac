//! Applies a script's inputs to a state and checks all invariants after each.

use rollcall_registry::{
    commands::{
        AdmitNode, Batch, ChangeDeviceCommands, Command, DeleteDevice, DismissDevice, Expect, FoundCluster,
        FoundingMember, NodeDown, NodeDownReason, NodeDraining, NodeUp, RaiseLevel, RemoveExpired,
        RemoveNode, SetAdmission, SetZone, Sweep,
    },
    model::{
        feature_level::FeatureLevel,
        ids::{
            BatchNumber, BootCounter, ClusterId, DeviceCommandId, Etag, Incarnation, LogIndex, NodeId,
            RegistrationCounter, StorageId, UnixMillis,
        },
        invariants::{self, EpochHistory},
        node::Addresses,
        state::State,
    },
    view::{DeviceCommandFilter, NodeView},
};

use super::{
    input::{self, Line},
    output,
};

/// A state and the index of its last entry.
pub(crate) struct Runner {
    state: State,
    history: EpochHistory,
    index: u64,
    base: u64,
}

impl Runner {
    pub(crate) fn new() -> Self {
        Self { state: State::new(), history: EpochHistory::default(), index: 0, base: 0 }
    }

    /// Runs the inputs and returns their results, one or more lines for each.
    pub(crate) fn run(&mut self, lines: &[&str]) -> String {
        let mut written = String::new();
        for (at, line) in lines.iter().enumerate().filter(|(_, line)| !line.starts_with(' ')) {
            let below = lines[at + 1..].iter().take_while(|line| line.starts_with(' '));
            let below: Vec<Line<'_>> = below.map(|line| Line(line)).collect();
            written.push_str(&self.input(Line(line), &below));
            invariants::check(&self.state).unwrap();
        }
        written
    }

    fn input(&mut self, line: Line<'_>, below: &[Line<'_>]) -> String {
        let storage = || StorageId(line.number("storage", 0));
        let addresses = || Addresses { peer: line.all("peer").collect(), ..Addresses::default() };
        let level = || FeatureLevel(line.number("level", 0));
        match line.word(0) {
            "found" => self.found(line),
            "admit" => self.apply(&Command::AdmitNode(AdmitNode {
                name: line.word(1).into(),
                storage: storage(),
                addresses: addresses(),
                feature_level: level(),
            })),
            "up" => self.apply(&Command::NodeUp(NodeUp {
                node: NodeId(line.id(1)),
                storage: StorageId(line.number("storage", u128::from(line.id(1)))),
                boot: BootCounter(line.number("boot", 1)),
                registration: RegistrationCounter(line.number("reg", 1)),
                addresses: addresses(),
                version: line.all("version").collect(),
                at: UnixMillis(line.number("t", 0)),
                feature_level: level(),
            })),
            "down" => self.apply(&Command::NodeDown(NodeDown {
                node: NodeId(line.id(1)),
                incarnation: Incarnation(line.number("inc", 0)),
                reason: NodeDownReason::LeaseLapsed,
                min_log_position: None,
                at: UnixMillis(line.number("t", 0)),
            })),
            "draining" => self.apply(&Command::NodeDraining(NodeDraining {
                node: NodeId(line.id(1)),
                incarnation: Incarnation(line.number("inc", 0)),
                provided: line.lives("if").collect(),
            })),
            "remove" => self.apply(&Command::RemoveNode(RemoveNode {
                node: NodeId(line.id(1)),
                at: UnixMillis(line.number("t", 0)),
                stays_out: line.number("stays_out", 0_u8) == 1,
            })),
            "admission" => self.apply(&Command::SetAdmission(SetAdmission {
                name: line.word(1).to_owned(),
                removed: line.number("removed", 0_u8) == 1,
            })),
            "zone" => self.apply(&Command::SetZone(SetZone {
                node: NodeId(line.id(1)),
                incarnation: Incarnation(line.number("inc", 0)),
                zone: line.all("name").collect(),
            })),
            "batch" => self.apply(&Command::Batch(Batch {
                node: NodeId(line.id(1)),
                incarnation: Incarnation(line.number("inc", 0)),
                number: BatchNumber(line.number("no", 0)),
                changes: below.iter().map(|line| line.change(self.base)).collect(),
                at: UnixMillis(line.number("t", 0)),
            })),
            "within" => self.apply(&line.in_groups(below[0], self.base)),
            "create" => self.apply(&line.put(Expect::NoRecord)),
            "put" => self.apply(&line.put(line.expect())),
            "delete" => self.apply(&Command::DeleteDevice(DeleteDevice {
                device: input::device(line.word(1)),
                etag: line.all("if").next().map(|etag| Etag(etag.parse().unwrap())),
            })),
            "dismiss" => self.apply(&Command::DismissDevice(DismissDevice {
                device: input::device(line.word(1)),
                epoch: input::epoch(self.base, line.word(2)),
            })),
            "policy" => self.apply(&line.policy()),
            "access" => self.apply(&line.access_rules()),
            "group" => self.apply(&line.group_policy()),
            "invite" => self.apply(&line.invite()),
            "enrol" => self.apply(&line.enrol()),
            "revoke" => self.apply(&line.revoke()),
            "level" => self.apply(&Command::RaiseLevel(RaiseLevel {
                level: FeatureLevel(line.word(1).parse().unwrap()),
                members: line.lives("member").collect(),
            })),
            "expire" => self.apply(&Command::RemoveExpired(RemoveExpired {
                cutoff: UnixMillis(line.number("before", 0)),
                at: UnixMillis(line.number("t", 0)),
                devices: line.words().skip(1).map(input::device).collect(),
            })),
            "sweep" => self.apply(&Command::Sweep(Sweep {
                rows: below.iter().map(|line| line.swept(self.base)).collect(),
            })),
            "commands" => self.apply(&Command::ChangeDeviceCommands(ChangeDeviceCommands {
                at: UnixMillis(line.number("t", 0)),
                changes: below.iter().map(|line| line.command_change(self.base)).collect(),
            })),
            "blank" => {
                self.index += 1;
                self.state.advance(LogIndex(self.index));
                String::new()
            }
            "restore" => self.restore(),
            _ => self.query(line),
        }
    }

    fn found(&mut self, line: Line<'_>) -> String {
        let base = line.number("base", 0);
        let member = |(id, name): (u64, &str)| FoundingMember {
            node: NodeId(id),
            name: name.into(),
            storage: StorageId(id.into()),
            addresses: Addresses::default(),
        };
        let found = FoundCluster {
            cluster_id: ClusterId(line.number("cluster", 1)),
            members: (1..).zip(line.words().skip(1)).map(member).collect(),
            token_key: [7; 32],
            epoch_base: base,
            registration: Default::default(),
        };
        let written = self.apply(&Command::FoundCluster(found));
        if self.base == 0 {
            self.base = base;
        }
        written
    }

    fn apply(&mut self, command: &Command) -> String {
        self.index += 1;
        let applied = self.state.apply(LogIndex(self.index), command);
        self.history.observe(&applied.events).unwrap();
        let mut written = format!("{}: {}\n", self.index, output::response(self.base, &applied.response));
        for event in &applied.events {
            written.push_str(&format!("   {}\n", output::event(self.base, event)));
        }
        written
    }

    /// Replaces the state with one restored from its own snapshot.
    fn restore(&mut self) -> String {
        let mut bytes = Vec::new();
        self.state.snapshot().write(&mut bytes).unwrap();
        let mut restored = State::restore(&mut bytes.as_slice()).unwrap();
        assert_eq!(restored.digest(), self.state.digest());
        restored.advance(LogIndex(self.index));
        self.state.install(restored);
        String::new()
    }

    fn query(&self, line: Line<'_>) -> String {
        let view = self.state.view();
        let lines = match line.word(0) {
            "route" => {
                let key = input::device(line.word(1));
                vec![output::route(self.base, &view.route(&key.namespace, &key.device))]
            }
            "device" => {
                let view = view.device(&input::device(line.word(1)));
                vec![output::device(self.base, view.as_ref())]
            }
            "devices" => {
                let (after, limit) = (line.all("after").next(), line.number("limit", 100));
                let page = view.devices_after("", after, &Default::default(), limit);
                page.iter().map(|view| output::device(self.base, Some(view))).collect()
            }
            "holders" => {
                let mut out = Vec::new();
                let matched = view.group_holders("", line.word(1), line.word(2), &line.labels(), &mut out);
                let on = |c: &rollcall_registry::view::GroupHolder| {
                    format!("{} on {} take {}", c.devices, c.node, c.capacity)
                };
                std::iter::once(format!("{matched:?}")).chain(out.iter().map(on)).collect()
            }
            "groups" => {
                let group = |group: &rollcall_registry::view::GroupView| {
                    format!("{} connected={} capacity={}", group.name, group.connected, group.capacity)
                };
                view.groups_after("", line.all("after").next(), 100).iter().map(group).collect()
            }
            "access?" => {
                let rules = view.access_rules();
                vec![rules.map_or("no access rules".into(), |it| format!("version {}: {}", it.etag, it.text))]
            }
            "enrolled?" => {
                let (after, limit) = (line.all("after").next(), line.number("limit", 100));
                let enrolled = view.enrolled_after("default", after, limit, |_| true);
                std::iter::once(format!("{} keys were revoked", view.revocations()))
                    .chain(enrolled.iter().map(output::enrolled))
                    .collect()
            }
            "level?" => vec![format!("level {}", view.feature_level())],
            "policy?" => {
                let policy = view.registration_policy();
                vec![format!("{:?}, records stay {:?}", policy.registration, policy.record_ttl)]
            }
            "group?" => {
                let (namespace, group) = input::group(line.word(1));
                vec![output::group_policy(&view.group_policy(namespace, group))]
            }
            "policies?" => {
                let (namespace, limit) =
                    (line.all("in").next().unwrap_or("default"), line.number("limit", 100));
                let groups = view.group_policies_after(namespace, line.all("after").next(), limit);
                let line = |(group, policy): &(_, _)| format!("{group}: {}", output::group_policy(policy));
                std::iter::once(format!("{} groups", view.group_policies()))
                    .chain(groups.iter().map(line))
                    .collect()
            }
            "last_end?" => {
                let end = view.device(&super::input::device(line.word(1))).and_then(|device| device.last_end);
                vec![end.map_or("none".to_owned(), |end| {
                    let (epoch, reason) = (output::epoch(self.base, end.epoch), end.ending.reason);
                    format!(
                        "{epoch} on {} at {}: {reason:?}, last seen {}",
                        end.node, end.at, end.ending.last_seen
                    )
                })]
            }
            "missing?" => {
                let mut missing = Vec::new();
                view.visit_missing(|device| missing.push(device.key.device));
                missing.sort();
                vec![format!("missing {missing:?}")]
            }
            "expired?" => {
                let cutoff = line.all("before").next().map(|before| UnixMillis(before.parse().unwrap()));
                vec![output::expired_rows(self.base, &view.expired(cutoff, 100))]
            }
            "commands?" => {
                let after = line.all("after").next().map_or(0, |text| input::epoch(self.base, text).0);
                let (device, key) = (line.all("device").next(), line.all("key").next());
                let filter = DeviceCommandFilter { device, key, ..Default::default() };
                let limit = line.number("limit", 100);
                let page = view.device_commands_after(DeviceCommandId(after), &filter, limit);
                page.iter().map(|command| output::device_command(self.base, command)).collect()
            }
            "nodes" => view.nodes().iter().map(|node| output::node(node)).collect(),
            "zones" => {
                let zone = |node: &NodeView| format!("{} {:?}", node.name, view.zone_of(node.id));
                view.nodes().iter().map(|node| zone(node)).collect()
            }
            "counts" => {
                let counts = view.counts();
                let (applied, cluster) = (view.applied_index(), view.cluster_id().is_some());
                vec![format!(
                    "{} devices, {} sessions, applied {applied}, founded {cluster}",
                    counts.devices, counts.sessions
                )]
            }
            other => panic!("unknown input {other:?}"),
        };
        lines.into_iter().map(|line| line + "\n").collect()
    }
}
