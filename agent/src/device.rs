//! [`Device`] and its validation.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use rollcall_proto::device as wire;
use rollcall_session::check_descriptions;

use crate::{
    core::HEALTH_ACTION,
    handler::{DynHandler, Handler},
    limits,
};

/// The configuration of one device: its id, groups, labels, capacity and handlers.
#[derive(Clone)]
pub struct Device {
    pub(crate) namespace: Arc<str>,
    pub(crate) id: Arc<str>,
    groups: Vec<String>,
    pub(crate) labels: BTreeMap<String, String>,
    descriptions: HashMap<String, String>,
    capacity: u32,
    pub(crate) tunnel_capacity: u32,
    pub(crate) actions: BTreeMap<String, Arc<dyn DynHandler>>,
}

const AGENT_LABEL: &str = "rollcall.agent";

/// An error in the configuration of a device or the server list.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidDevice {
    /// The server list is empty.
    #[error("no servers are configured")]
    NoServer,
    /// A server's URL is not `http://HOST:PORT` or `https://HOST:PORT`.
    #[error("server {0:?} is not of the form http://HOST:PORT or https://HOST:PORT")]
    Server(String),
    /// A name is empty or too long.
    #[error("{what} {name:?} must be 1 to {max} bytes long", max = limits::NAME_BYTES)]
    Name {
        /// The kind of name, such as `group`.
        what: &'static str,
        /// The invalid value.
        name: String,
    },
    /// A count is outside its allowed range.
    #[error("the device has {found} {what}, but must have {min} to {max}")]
    Count {
        /// The item being counted, such as `labels`.
        what: &'static str,
        /// The actual count.
        found: usize,
        /// The minimum allowed count.
        min: usize,
        /// The maximum allowed count.
        max: usize,
    },
    /// A label has the key by which selectors match the agent's version.
    #[error("the label {AGENT_LABEL:?} is reserved for the agent's version; use another key")]
    ReservedLabel,
    /// The description of an action is invalid.
    #[error("{0}")]
    Description(String),
    /// Two devices have the same namespace and id.
    #[error("device {0:?} is configured more than once")]
    Twice(String),
}

impl Device {
    /// Creates a device in the namespace `default`, with a capacity of 1.
    pub fn new(id: impl Into<String>) -> Self {
        Self {
            namespace: "default".into(),
            id: id.into().into(),
            groups: Vec::new(),
            labels: BTreeMap::new(),
            descriptions: HashMap::new(),
            capacity: 1,
            tunnel_capacity: 0,
            actions: BTreeMap::new(),
        }
    }

    /// Sets the device's namespace.
    #[must_use]
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.namespace = namespace.into().into();
        self
    }

    /// Adds the device to a group. A device must be in 1 to 16 groups.
    #[must_use]
    pub fn group(mut self, group: impl Into<String>) -> Self {
        self.groups.push(group.into());
        self
    }

    /// Adds a label. A device can have up to 32 labels.
    #[must_use]
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(key.into(), value.into());
        self
    }

    /// Sets the number of calls that the device handles concurrently, from 1 to 65,536. Further
    /// calls are refused as busy.
    #[must_use]
    pub fn capacity(mut self, calls: u32) -> Self {
        self.capacity = calls;
        self
    }

    /// Registers `handler` for the action `name`, replacing any previous one. A device can have up
    /// to 256 actions.
    ///
    /// Two names have a special meaning:
    ///
    /// - `*` handles every action that has no other handler.
    /// - `rollcall.health` replaces the built-in health check, which replies immediately. If the
    ///   handler fails, the node stops routing calls to the device, as if it were unresponsive.
    ///   Nodes run the check only after calls time out, and the check does not count against the
    ///   capacity.
    #[must_use]
    pub fn action(mut self, name: impl Into<String>, handler: impl Handler) -> Self {
        self.actions.insert(name.into(), Arc::new(handler));
        self
    }

    /// Describes `action` to operators, in one line of at most 256 bytes.
    #[must_use]
    pub fn describe(mut self, action: impl Into<String>, description: impl Into<String>) -> Self {
        self.descriptions.insert(action.into(), description.into());
        self
    }

    /// Like `action`, for a type-erased handler.
    #[must_use]
    pub(crate) fn any_action(mut self, name: String, handler: Arc<dyn DynHandler>) -> Self {
        self.actions.insert(name, handler);
        self
    }

    /// Builds the profile sent in `Attach`.
    pub(crate) fn profile(&self) -> wire::Profile {
        wire::Profile {
            groups: self.groups.clone(),
            labels: self.labels.clone().into_iter().collect::<HashMap<_, _>>(),
            // Nodes call the health action without it being listed.
            actions: self.actions.keys().filter(|action| *action != HEALTH_ACTION).cloned().collect(),
            capacity: self.capacity,
            descriptions: self.descriptions.clone(),
        }
    }

    /// Returns the actions whose handlers are tunnels.
    pub(crate) fn tunnels(&self) -> Vec<String> {
        self.actions.iter().filter(|(_, handler)| handler.is_tunnel()).map(|(name, _)| name.clone()).collect()
    }

    /// Checks the limits that a node enforces on attach.
    pub(crate) fn check(&self) -> Result<(), InvalidDevice> {
        name("namespace", &self.namespace)?;
        name("device id", &self.id)?;
        count("groups", self.groups.len(), 1, limits::GROUPS)?;
        count("actions", self.actions.len(), 0, limits::ACTIONS)?;
        count("calls of capacity", self.capacity as usize, 1, limits::CAPACITY as usize)?;
        self.groups.iter().try_for_each(|group| name("group", group))?;
        self.actions.keys().try_for_each(|action| name("action", action))?;
        check_labels(&self.labels)?;
        check_descriptions(&self.profile()).map_err(InvalidDevice::Description)
    }
}

/// Checks the limits on labels. A node ends the session of a device that exceeds them.
pub(crate) fn check_labels(labels: &BTreeMap<String, String>) -> Result<(), InvalidDevice> {
    count("labels", labels.len(), 0, limits::LABELS)?;
    labels.iter().try_for_each(|(key, value)| {
        name("label key", key)?;
        if key == AGENT_LABEL {
            return Err(InvalidDevice::ReservedLabel);
        }
        count("bytes in a label's value", value.len(), 0, limits::NAME_BYTES)
    })
}

fn name(what: &'static str, name: &str) -> Result<(), InvalidDevice> {
    if name.is_empty() || name.len() > limits::NAME_BYTES {
        return Err(InvalidDevice::Name { what, name: name.to_owned() });
    }
    Ok(())
}

fn count(what: &'static str, found: usize, min: usize, max: usize) -> Result<(), InvalidDevice> {
    if found < min || found > max {
        return Err(InvalidDevice::Count { what, found, min, max });
    }
    Ok(())
}
