//! [`Labels`]: the labels of a running device.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::sync::mpsc;

use crate::device::{InvalidDevice, check_labels};

/// Changes the labels of a running device. Cheap to clone.
///
/// The cluster has the new labels as soon as the device is connected. Labels that an administrator has
/// assigned take precedence.
#[derive(Debug, Clone)]
pub struct Labels {
    current: Arc<Mutex<BTreeMap<String, String>>>,
    /// Wakes the worker. One pending message stands for any number of changes.
    changed: mpsc::Sender<()>,
}

impl Labels {
    pub(crate) fn new(labels: BTreeMap<String, String>, changed: mpsc::Sender<()>) -> Self {
        Self { current: Arc::new(Mutex::new(labels)), changed }
    }

    /// Returns labels that belong to no device.
    pub(crate) fn unused() -> Self {
        Self::new(BTreeMap::new(), mpsc::channel(1).0)
    }

    /// Adds a label, or changes its value.
    ///
    /// # Errors
    /// Fails if the label is invalid or would be the 33rd. The labels are then unchanged.
    pub fn set(&self, key: impl Into<String>, value: impl Into<String>) -> Result<(), InvalidDevice> {
        let mut current = self.lock();
        let mut labels = current.clone();
        labels.insert(key.into(), value.into());
        self.store(&mut current, labels)
    }

    /// Removes a label, if the device has it.
    pub fn remove(&self, key: &str) {
        if self.lock().remove(key).is_some() {
            let _ = self.changed.try_send(());
        }
    }

    /// Replaces all labels in one step.
    pub(crate) fn replace(&self, labels: BTreeMap<String, String>) -> Result<(), InvalidDevice> {
        self.store(&mut self.lock(), labels)
    }

    fn store(
        &self,
        current: &mut BTreeMap<String, String>,
        labels: BTreeMap<String, String>,
    ) -> Result<(), InvalidDevice> {
        check_labels(&labels)?;
        *current = labels;
        let _ = self.changed.try_send(());
        Ok(())
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
