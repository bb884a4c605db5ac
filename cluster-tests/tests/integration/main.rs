//! Integration tests of individual features, fault scenarios and the commands in the documents, all
//! on clusters of real processes.
//!
//! They form a single binary. Separate binaries would each have to link all dependencies, and would
//! leave the machine idle while their longest test finishes.

mod calling;
mod commands;
mod devices;
mod diagnosis;
mod documents;
mod events;
mod libraries;
mod mqtt;
mod nodes;
mod operating;
mod scenarios;
mod security;
mod sekiro;
mod sole_browser;
mod web;
