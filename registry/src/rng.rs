//! Random values and randomly seeded hash maps. In a simulated node, both are derived from the
//! simulation's seed.

use rand::distr::{Distribution, StandardUniform};

/// The hasher builder for maps with a reproducible iteration order.
#[cfg(not(feature = "simulation"))]
pub use hashbrown::DefaultHashBuilder as RandomState;

#[cfg(feature = "simulation")]
pub use crate::simulation::RandomState;

/// A hash map whose iteration order is random in production but reproducible in a simulation. Use
/// it for any map that is iterated over.
pub type SeededMap<K, V> = hashbrown::HashMap<K, V, RandomState>;

/// Returns a random value.
pub fn random<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    #[cfg(feature = "simulation")]
    if let Some(drawn) = crate::simulation::random() {
        return drawn;
    }
    rand::random()
}
