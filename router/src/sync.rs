//! The locks that protect sessions. In unit tests, loom can control the order in which threads
//! acquire them.

#[cfg(test)]
mod modelled;

#[cfg(not(test))]
pub(crate) use parking_lot::{Mutex, RwLock};

#[cfg(test)]
pub(crate) use self::modelled::{Mutex, RwLock, model};
