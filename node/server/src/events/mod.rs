//! Routing and buffering of device events, independent of any transport.
//!
//! An event enters the cluster at its device's holder, the node that the device is attached to.
//! Every node sends the filters of its subscribers, called interests, to all other nodes
//! (`api/grpc/events/relay`, `lifecycle/event_followers`), so the holder can match the event
//! locally. It encodes the event once, adds it to the buffer (mailbox) of each matching local
//! subscriber, and sends one copy to each other node that has a match.
//!
//! Subscribers that name the same queue share the events: each event goes to one member, chosen
//! round-robin across the cluster.
//!
//! Every buffer is bounded, and a device never waits for a subscriber. An event that does not fit
//! is dropped, and the subscriber receives the number of dropped events with its next delivery.
//! Where that number is unknown, because a device's connection, a node or a stream between nodes has
//! failed, the subscriber receives a gap notice instead. For each subscriber or queue, either
//! emitted = delivered + counted as lost, or there was a gap notice.

mod assignments;
mod budget;
mod buffer;
mod directory;
mod encoded;
mod hub;
mod interest;
mod loss;
mod mailbox;
mod node_outbox;
mod occurrence;
pub(crate) mod patterns;
pub mod presence;
mod reach;
mod receipts;
mod registrations;
mod routing;
mod subscription;
#[cfg(test)]
mod tests;
mod wakeups;

pub use encoded::EncodedEvent;
pub use hub::EventHub;
pub use interest::{Interest, Scope};
pub(crate) use loss::Loss;
pub(crate) use node_outbox::{NodeOutbox, Relayed};
pub(crate) use reach::Acknowledged;
pub(crate) use receipts::DeviceReceipts;
pub use receipts::Receipts;
pub use registrations::TooManySubscribers;
pub(crate) use registrations::WantedEvents;
pub(crate) use routing::{Claim, InterestId};
pub(crate) use subscription::Tap;
pub use subscription::{Delivery, Subscription};
