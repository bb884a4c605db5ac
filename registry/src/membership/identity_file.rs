//! The node's persistent identity: its name, storage id, boot counter, cluster id and node id.

use parking_lot::Mutex;
use rollcall_proto::storage;

use super::founding::{Founding, founding_from_proto, founding_to_proto};
use crate::{
    model::ids::{BootCounter, ClusterId, NodeId, StorageId},
    raft::MemberId,
    storage::{DataDir, StorageError, identity},
};

/// The identity file in the data directory. Every change is durable before its method returns.
pub struct IdentityFile {
    dir: DataDir,
    name: String,
    identity: Mutex<storage::NodeIdentity>,
}

impl IdentityFile {
    /// Loads the identity, or creates one, and increments the boot counter.
    ///
    /// # Errors
    /// Fails on an I/O error, or if the file is corrupt or was written by a newer version.
    pub fn open(dir: DataDir, name: &str) -> Result<Self, StorageError> {
        let mut identity = identity::load(&dir)?.unwrap_or_else(|| identity::new(name));
        identity.boot_counter += 1;
        identity::save(&dir, &identity)?;
        Ok(Self { dir, name: identity.name.clone(), identity: Mutex::new(identity) })
    }

    /// Returns the name that the node had when the directory was created.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn dir(&self) -> &DataDir {
        &self.dir
    }

    /// Returns the id of the data directory.
    pub fn storage(&self) -> StorageId {
        StorageId::from_bytes(&self.identity.lock().storage_id).unwrap_or_default()
    }

    /// Returns how many times a node has started with this data directory, including this start.
    pub fn boot(&self) -> BootCounter {
        BootCounter(self.identity.lock().boot_counter)
    }

    /// Returns the cluster id and node id, or `None` if the node does not belong to a cluster.
    /// During bootstrap, both ids are available as soon as [`Self::consent`] accepts a proposal.
    pub fn member_id(&self) -> Option<MemberId> {
        let identity = self.identity.lock();
        let member = ClusterId::from_bytes(&identity.cluster_id).filter(|_| identity.node_id != 0);
        match member {
            Some(cluster) => Some(MemberId { cluster, node: NodeId(identity.node_id) }),
            None => founding(&identity)?.member_id_of(&identity.name),
        }
    }

    /// Returns the proposal that this node has consented to, if the cluster is not founded yet.
    pub fn founding(&self) -> Option<Founding> {
        founding(&self.identity.lock())
    }

    /// Consents to `proposal`. Returns `false` if this node has consented to a different proposal
    /// or already belongs to a cluster.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn consent(&self, proposal: &Founding) -> Result<bool, StorageError> {
        let mut identity = self.identity.lock();
        if !identity.cluster_id.is_empty() {
            return Ok(false);
        }
        if let Some(earlier) = founding(&identity) {
            return Ok(earlier == *proposal);
        }
        self.change(&mut identity, |identity| identity.founding = Some(founding_to_proto(proposal)))?;
        Ok(true)
    }

    /// Records that this node has become a member of a cluster.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn joined(&self, member_id: MemberId) -> Result<(), StorageError> {
        let mut identity = self.identity.lock();
        if identity.cluster_id == member_id.cluster.to_bytes().as_slice() && identity.founding.is_none() {
            return Ok(());
        }
        self.change(&mut identity, |identity| {
            identity.cluster_id = member_id.cluster.to_bytes().to_vec().into();
            identity.node_id = member_id.node.0;
            identity.founding = None;
        })
    }

    /// Returns whether the node that previously used this directory was removed from its cluster.
    pub fn was_member(&self) -> bool {
        self.identity.lock().was_member
    }

    /// Returns whether this node has been removed from its cluster.
    pub fn is_removed(&self) -> bool {
        self.identity.lock().removed
    }

    /// Records that this node has been removed from its cluster.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn mark_removed(&self) -> Result<(), StorageError> {
        let mut identity = self.identity.lock();
        self.change(&mut identity, |identity| identity.removed = true)
    }

    /// Records that this node left its cluster voluntarily, so that its data can be deleted.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn mark_left(&self) -> Result<(), StorageError> {
        let mut identity = self.identity.lock();
        self.change(&mut identity, |identity| (identity.removed, identity.left) = (true, true))
    }

    fn change(
        &self,
        identity: &mut storage::NodeIdentity,
        change: impl FnOnce(&mut storage::NodeIdentity),
    ) -> Result<(), StorageError> {
        let mut next = identity.clone();
        change(&mut next);
        identity::save(&self.dir, &next)?;
        *identity = next;
        Ok(())
    }
}

fn founding(identity: &storage::NodeIdentity) -> Option<Founding> {
    founding_from_proto(identity.founding.clone()?)
}
