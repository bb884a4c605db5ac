//! Locks that also acquire a loom lock if they were created inside [`model`].
//!
//! Loom's own locks panic outside a model, and most unit tests do not use one.

use std::{
    cell::Cell,
    ops::{Deref, DerefMut},
};

thread_local! {
    /// Loom runs all threads of a model on the thread that started it.
    static IS_MODELLED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `test` once for each interleaving of its threads that has at most `preemptions` preemptions.
pub(crate) fn model(preemptions: usize, test: impl Fn() + Send + Sync + 'static) {
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound = Some(preemptions);
    builder.max_branches = 10_000;
    IS_MODELLED.set(true);
    builder.check(test);
    IS_MODELLED.set(false);
}

/// The guard of the real lock, which is released first, and that of the loom lock.
pub(crate) struct Guard<Real, Model> {
    real: Real,
    _model: Option<Model>,
}

impl<Real: Deref, Model> Deref for Guard<Real, Model> {
    type Target = Real::Target;

    fn deref(&self) -> &Self::Target {
        &self.real
    }
}

impl<Real: DerefMut, Model> DerefMut for Guard<Real, Model> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.real
    }
}

/// Readers exclude each other in the model, which hides no interleaving, because no reader waits for
/// another.
pub(crate) struct RwLock<T> {
    real: parking_lot::RwLock<T>,
    model: Option<Box<loom::sync::Mutex<()>>>,
}

pub(crate) type Mutex<T> = RwLock<T>;

type ModelGuard<'a> = loom::sync::MutexGuard<'a, ()>;

impl<T> RwLock<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { real: value.into(), model: IS_MODELLED.get().then(Box::default) }
    }

    pub(crate) fn read(&self) -> Guard<parking_lot::RwLockReadGuard<'_, T>, ModelGuard<'_>> {
        Guard { _model: self.acquire(), real: self.real.read() }
    }

    pub(crate) fn write(&self) -> Guard<parking_lot::RwLockWriteGuard<'_, T>, ModelGuard<'_>> {
        Guard { _model: self.acquire(), real: self.real.write() }
    }

    pub(crate) fn lock(&self) -> Guard<parking_lot::RwLockWriteGuard<'_, T>, ModelGuard<'_>> {
        self.write()
    }

    fn acquire(&self) -> Option<ModelGuard<'_>> {
        self.model.as_ref().map(|lock| lock.lock().expect("no thread should panic under a lock"))
    }
}

impl<T: Default> Default for RwLock<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}
