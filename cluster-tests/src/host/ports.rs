//! Reserves blocks of free ports across test processes, using file locks.

use std::{fs::File, net::TcpListener};

use anyhow::bail;

use crate::{cluster::slot::try_lock, limits};

/// A block of ports, claimed until it is dropped.
#[derive(Debug)]
pub(crate) struct PortBlock {
    first: u16,
    _claim: File,
}

impl PortBlock {
    /// Claims a block whose ports are all free.
    pub(crate) fn claim() -> anyhow::Result<Self> {
        for first in limits::PORTS.step_by(usize::from(limits::PORTS_PER_BLOCK)) {
            let Some(claim) = try_lock(&format!("ports-{first}"))? else { continue };
            if all_free(first) {
                return Ok(Self { first, _claim: claim });
            }
        }
        bail!("no block of {} consecutive free ports in {:?}", limits::PORTS_PER_BLOCK, limits::PORTS)
    }

    /// Returns the port at `offset` in the block.
    pub(crate) fn port(&self, offset: u16) -> anyhow::Result<u16> {
        if offset >= limits::PORTS_PER_BLOCK {
            bail!("a cluster has {} ports, so offset {offset} is out of range", limits::PORTS_PER_BLOCK);
        }
        Ok(self.first + offset)
    }
}

fn all_free(first: u16) -> bool {
    (first..first + limits::PORTS_PER_BLOCK).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok())
}
