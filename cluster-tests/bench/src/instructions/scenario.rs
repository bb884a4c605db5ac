//! The call scenarios to measure, and the processes that their calls pass through.

use std::fmt;

use crate::{limits::CALLERS, router::devices};

/// The method name of unary calls in commands and figures.
pub(super) const UNARY: &str = "unary";

/// A combination of call method, route and concurrency.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scenario {
    method: Method,
    route: Route,
    /// Number of concurrent calls.
    pub(super) in_flight: usize,
}

/// How a call is sent.
#[derive(Debug, Clone, Copy)]
enum Method {
    /// As a unary request.
    Unary,
    /// As a frame on a call stream.
    Streamed,
}

/// The destination of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// A device on the node that receives the call from the caller.
    Local,
    /// A device on another node.
    Forwarded,
    /// A device on another node, in a group whose policy has five rules.
    Ruled,
}

/// A process that calls pass through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Station {
    Caller,
    /// The origin node, which receives the call.
    Entry,
    /// The node that holds the device's session.
    Holder,
    Agent,
    /// All components together on [one thread](super::one_thread).
    Whole,
}

impl Scenario {
    /// Returns all scenarios for `routes`.
    pub(super) fn all(routes: &[Route]) -> Vec<Self> {
        let mut all = Vec::new();
        for method in [Method::Unary, Method::Streamed] {
            for &route in routes {
                all.extend([1, CALLERS].map(|in_flight| Self { method, route, in_flight }));
            }
        }
        all
    }

    /// Returns the command that makes the caller process send `calls` calls.
    pub(super) fn order(&self, calls: usize) -> String {
        format!("{} {} {} {calls}", self.method.name(), self.route.group(), self.in_flight)
    }

    /// Returns the file name for the profile of `station`, without spaces.
    pub(super) fn file(&self, station: Station) -> String {
        format!("{self}.{}", station.name()).replace(", ", "-").replace(' ', "-")
    }

    /// Returns `true` if this scenario's calls pass through `station`.
    pub(super) fn passes(&self, station: Station) -> bool {
        self.route != Route::Local || station != Station::Holder
    }

    /// Returns the names of the instruction and system call figures for `station`.
    pub(super) fn figures(&self, station: Station) -> [String; 2] {
        let instructions = match station {
            Station::Whole => self.to_string(),
            _ => format!("{self}: {}", station.name()),
        };
        let system_calls = format!("{instructions}, system calls");
        [instructions, system_calls]
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}, {}", self.method.name(), self.route.name(), self.in_flight)
    }
}

impl Route {
    pub(super) const ALL: [Self; 3] = [Self::Forwarded, Self::Local, Self::Ruled];

    /// Returns the group to call. Each node holds the devices of one group.
    pub(super) fn group(self) -> String {
        devices::group(match self {
            Self::Local => 0,
            Self::Forwarded => 1,
            Self::Ruled => 2,
        })
    }

    fn name(self) -> &'static str {
        match self {
            Self::Local => "same node",
            Self::Forwarded => "other node",
            Self::Ruled => "other node with five rules",
        }
    }
}

impl Method {
    fn name(self) -> &'static str {
        match self {
            Self::Unary => UNARY,
            Self::Streamed => "InvokeStream",
        }
    }
}

impl Station {
    /// Returns the name used in figures and file names.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Caller => "caller",
            Self::Entry => "node",
            Self::Holder => "holder",
            Self::Agent => "agent",
            Self::Whole => "whole",
        }
    }
}
