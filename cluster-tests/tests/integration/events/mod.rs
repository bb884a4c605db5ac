//! Tests of device events: subscriptions, loss accounting, webhooks and presence events.

mod accounting;
mod presence;
mod subscribing;
mod webhooks;
