//! Tests of device events: subscriptions, loss accounting, webhooks and presence events.

mod accounting;
mod ledger;
mod presence;
mod subscribing;
mod webhooks;
