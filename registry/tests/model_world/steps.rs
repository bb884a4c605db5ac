//! Random steps for property tests. `World` converts each step into a command, filling in the
//! current epochs, incarnations and batch numbers.

use proptest::{collection::vec, prelude::*};
use rollcall_registry::commands::Command;

use crate::any_command::any_command_except;

pub(crate) const NODES: u64 = 3;
pub(crate) const DEVICES: u8 = 5;

/// The command kinds that need valid references to the state to have an effect. Each has a
/// dedicated step.
const OWN_STEPS: [&str; 18] = [
    "found_cluster",
    "admit_node",
    "node_up",
    "node_down",
    "batch",
    "put_device",
    "delete_device",
    "set_policy",
    "remove_expired",
    "sweep",
    "set_group_policy",
    "set_access_rules",
    "invite_device",
    "enrol_device",
    "revoke_enrolment",
    "remove_node",
    "raise_level",
    "change_device_commands",
];

/// One step of a test run.
#[derive(Debug, Clone)]
pub(crate) enum Step {
    Up {
        node: u64,
        registration: Registering,
    },
    Down {
        node: u64,
        incarnation: Newness,
    },
    Batch {
        node: u64,
        changes: Vec<Change>,
    },
    RepeatBatch {
        node: u64,
    },
    StrayBatch {
        node: u64,
        incarnation: Newness,
        ahead: u64,
    },
    Admit {
        name: u8,
        storage: u8,
    },
    Remove {
        node: u64,
    },
    Put {
        device: u8,
        expect: Expecting,
        etag: u64,
        assign: u8,
        enabled: Option<bool>,
    },
    Delete {
        device: u8,
        expect: Expecting,
    },
    Policy {
        known: Option<bool>,
    },
    /// Checks which feature level the members support, as the leader does.
    CheckLevel,
    /// Raises the feature level based on the last `CheckLevel` step.
    RaiseLevel,
    AccessRules {
        expect: Expecting,
        etag: u64,
        text: u8,
    },
    GroupPolicy {
        group: u8,
        default_ms: u64,
        max_ms: u64,
    },
    /// Stores a token with limited validity. There is one token per device and one wildcard token.
    Invite {
        device: Option<u8>,
    },
    Enrol {
        device: u8,
        for_any: bool,
        key: u8,
    },
    Revoke {
        device: u8,
    },
    Expire {
        cutoff: u64,
        at: u64,
    },
    Sweep,
    /// Creates device commands or changes an existing one.
    DeviceCommand {
        change: CommandStep,
        number: usize,
    },
    /// A random command of a kind that has no dedicated step.
    Other(Command),
    Blank,
    Restore,
}

/// The precondition of an administrative change.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Expecting {
    None,
    Any,
    Current,
    Stale,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Registering {
    Next,
    Again,
    NewBoot,
    OldVersion,
    Old,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Newness {
    Current,
    Old,
}

/// A change to a device command.
#[derive(Debug, Clone, Copy)]
pub(crate) enum CommandStep {
    Store,
    Send,
    Start,
    EndAttempt { not_executed: bool },
    Finish,
    Cancel,
    Expire,
    Forget,
}

fn command_step() -> impl Strategy<Value = CommandStep> {
    prop_oneof![
        4 => Just(CommandStep::Store),
        4 => Just(CommandStep::Send),
        1 => Just(CommandStep::Start),
        2 => any::<bool>().prop_map(|not_executed| CommandStep::EndAttempt { not_executed }),
        1 => Just(CommandStep::Finish),
        1 => Just(CommandStep::Cancel),
        1 => Just(CommandStep::Expire),
        1 => Just(CommandStep::Forget),
    ]
}

/// A session change. Epochs are selected by age, where 0 is the device's newest.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    Open { device: u8, instance: u64, attach_number: u64, profile: u8, only_if: Option<usize> },
    Close { device: u8, age: usize },
    Update { device: u8, age: usize, profile: u8 },
}

pub(crate) fn change() -> impl Strategy<Value = Change> {
    let device = 0..DEVICES;
    let age = prop_oneof![4 => Just(0_usize), 1 => 1..3_usize];
    prop_oneof![
        4 => (device.clone(), 1..4_u64, 1..5_u64, 0..6_u8, prop::option::weighted(0.3, age.clone()))
            .prop_map(|(device, instance, attach_number, profile, only_if)| Change::Open {
                device, instance, attach_number, profile, only_if
            }),
        2 => (device.clone(), age.clone()).prop_map(|(device, age)| Change::Close { device, age }),
        1 => (device, age, 0..6_u8).prop_map(|(device, age, profile)| Change::Update { device, age, profile }),
    ]
}

fn newness() -> impl Strategy<Value = Newness> {
    prop_oneof![3 => Just(Newness::Current), 1 => Just(Newness::Old)]
}

fn expecting() -> impl Strategy<Value = Expecting> {
    prop_oneof![Just(Expecting::None), Just(Expecting::Any), Just(Expecting::Current), Just(Expecting::Stale)]
}

pub(crate) fn step() -> impl Strategy<Value = Step> {
    let node = 1..=NODES;
    let registering = prop_oneof![
        4 => Just(Registering::Next),
        1 => Just(Registering::Again),
        1 => Just(Registering::NewBoot),
        1 => Just(Registering::OldVersion),
        1 => Just(Registering::Old),
    ];
    prop_oneof![
        3 => (node.clone(), registering).prop_map(|(node, registration)| Step::Up { node, registration }),
        1 => (node.clone(), newness()).prop_map(|(node, incarnation)| Step::Down { node, incarnation }),
        10 => (node.clone(), vec(change(), 0..6)).prop_map(|(node, changes)| Step::Batch { node, changes }),
        1 => node.clone().prop_map(|node| Step::RepeatBatch { node }),
        1 => (node, newness(), 0..3_u64)
            .prop_map(|(node, incarnation, ahead)| Step::StrayBatch { node, incarnation, ahead }),
        1 => (0..6_u8, 0..2_u8).prop_map(|(name, storage)| Step::Admit { name, storage }),
        // Never remove the initial nodes, or the remaining steps would have little effect.
        1 => (NODES + 1..NODES + 4).prop_map(|node| Step::Remove { node }),
        3 => (0..DEVICES, expecting(), 1..1_000_u64, 0..4_u8, prop::option::of(any::<bool>()))
            .prop_map(|(device, expect, etag, assign, enabled)| Step::Put { device, expect, etag, assign, enabled }),
        1 => (0..DEVICES, expecting()).prop_map(|(device, expect)| Step::Delete { device, expect }),
        1 => prop::option::of(any::<bool>()).prop_map(|known| Step::Policy { known }),
        1 => (expecting(), 1..1_000_u64, 0..3_u8)
            .prop_map(|(expect, etag, text)| Step::AccessRules { expect, etag, text }),
        1 => (0..3_u8, 0..3_u64, 0..3_u64)
            .prop_map(|(group, default_ms, max_ms)| Step::GroupPolicy { group, default_ms, max_ms }),
        1 => prop::option::of(0..DEVICES).prop_map(|device| Step::Invite { device }),
        2 => (0..DEVICES, any::<bool>(), 0..2_u8)
            .prop_map(|(device, for_any, key)| Step::Enrol { device, for_any, key }),
        1 => (0..DEVICES).prop_map(|device| Step::Revoke { device }),
        1 => (0..100_u64, 0..100_u64).prop_map(|(cutoff, at)| Step::Expire { cutoff, at }),
        1 => Just(Step::CheckLevel),
        1 => Just(Step::RaiseLevel),
        1 => Just(Step::Sweep),
        5 => (command_step(), 0..20_usize)
            .prop_map(|(change, number)| Step::DeviceCommand { change, number }),
        2 => any_command_except(&OWN_STEPS).prop_map(Step::Other),
        1 => Just(Step::Blank),
        1 => Just(Step::Restore),
    ]
}

pub(crate) fn steps() -> impl Strategy<Value = Vec<Step>> {
    vec(step(), 0..60)
}
