//! Node configuration.
//!
//! Every setting is declared once, with the `settings!` macro in the module that reads it, and is
//! listed in [`table`]. Flags, environment variables, `--help`, the settings reference and the Helm
//! chart's schema are all generated from those declarations.
//!
//! Loading has two stages. [`Layers`] merges flags, environment variables, the configuration file
//! and the defaults into strings that remember their source. [`Settings::from_layers`] then parses
//! and cross-checks them, so that each error can name the setting and where it was set.
//!
//! The only I/O in this module is reading the configuration file and the memory limit.

mod calls;
mod connections;
mod error;
pub mod flags;
mod layers;
mod listeners;
mod log;
mod memory;
pub(crate) mod reload;
mod security;
mod sekiro;
mod settings;
pub mod table;
pub mod validate;
pub mod value;
mod webhook;
pub(crate) mod webhook_address;

pub use calls::{CallLimits, RateLimits};
pub use connections::ConnectionLimits;
pub use error::{BadValue, ConfigError, SettingValue};
pub use flags::SettingFlags;
pub use layers::{Effective, Environment, Layers, Source};
pub use listeners::{Addresses, Listeners};
pub(crate) use log::log_filter;
pub use log::{LogFormat, LogSettings};
pub use memory::MemoryLimits;
pub use reload::{reload, remember_flags};
pub use security::{AccessSource, InsecureMode, PeerFiles, Proxies, SecuritySettings};
pub use sekiro::{GroupCapacity, SekiroSettings};
pub use settings::{LeaveOnStop, Settings};
pub use validate::validate;
pub use value::HostPort;
pub use webhook::WebhookSettings;
pub use webhook_address::{AllowedAddresses, WebhookUrl};
