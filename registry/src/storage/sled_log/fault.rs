//! The poison state of a log store. The first failure is permanent: every later operation returns
//! it, and the process must stop.

use std::sync::Arc;

use tokio::sync::SetOnce;

use crate::storage::StorageError;

#[derive(Debug, Default)]
pub(in crate::storage) struct Fault(SetOnce<StorageError>);

impl Fault {
    /// Poisons the store, keeping only the first error. Returns the error to report to pending
    /// operations.
    pub(in crate::storage) fn set(&self, error: StorageError) -> StorageError {
        if self.0.set(error.clone()).is_ok() {
            tracing::error!(%error, "the log store failed and will acknowledge no further writes");
        }
        poisoned(error)
    }

    /// Fails if the store is poisoned.
    pub(in crate::storage) fn check(&self) -> Result<(), StorageError> {
        match self.0.get() {
            None => Ok(()),
            Some(error) => Err(poisoned(error.clone())),
        }
    }

    /// Waits until the store is poisoned.
    pub(in crate::storage) async fn wait(&self) -> StorageError {
        self.0.wait().await.clone()
    }
}

fn poisoned(error: StorageError) -> StorageError {
    match error {
        StorageError::Poisoned(_) => error,
        other => StorageError::Poisoned(Arc::new(other)),
    }
}
