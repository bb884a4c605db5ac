//! Tests of operator tasks: CLI commands, reads, backups and drains.

mod backup;
mod commands;
mod connection_age;
mod consistency;
mod dev_command;
mod draining;
mod idle_connections;
mod late_follower;
mod load;
mod login;
mod reading;
mod recent;
mod warnings;
mod watching;
