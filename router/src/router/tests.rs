//! Tests of a whole router that need access to its internals.

mod audit;
mod interleavings;
mod node;
