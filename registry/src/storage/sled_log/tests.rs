//! Tests for the log: write order, durability before acknowledgement, and corruption handling.

mod damage;
mod fixture;
mod order;
mod power_cuts;
mod reads;
mod sweeping;
