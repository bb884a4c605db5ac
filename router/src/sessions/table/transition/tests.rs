//! Checks every order of up to five events, including orders that no connection would produce.

use super::*;

const DEPTH: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Session {
    device: DeviceKey,
    connection: u64,
}

impl Version for Session {
    fn device(&self) -> &DeviceKey {
        &self.device
    }

    fn connection(&self) -> u64 {
        self.connection
    }
}

type State = Option<Entry<Session>>;

fn on(connection: u64) -> Session {
    Session { device: DeviceKey::new("", "d"), connection }
}

fn events() -> Vec<Event<Session>> {
    let code = CloseCode::Unspecified;
    let mut events = vec![
        Event::Opened(on(1)),
        Event::Renewed(on(1)),
        Event::Unregistered(code),
        Event::Abandoned(on(1).device.into()),
    ];
    for (from, to) in [(1, 2), (1, 3), (2, 3)] {
        events.push(Event::Resumed { from, session: on(to) });
    }
    for session in [on(1), on(2)] {
        events.extend([
            Event::Updated(session.clone()),
            Event::Lost(session.clone(), code),
            Event::Closed(session.clone(), code),
            Event::Replaced(session),
        ]);
    }
    events
}

fn step(state: &State, event: Event<Session>) -> Transition<Session> {
    transition(state.as_ref(), event).unwrap_or_else(|| (state.clone(), &[]))
}

/// What the connections and the registry know, derived from the events alone.
#[derive(Debug, Clone, Copy, Default)]
struct World {
    was_opened: bool,
    /// The connection that has the session.
    owner: Option<u64>,
    is_attached: bool,
    is_registered: bool,
    ends_recorded: usize,
}

impl World {
    fn after(mut self, event: &Event<Session>) -> Self {
        let owns = |session: &Session| self.owner == Some(session.connection);
        match event {
            Event::Opened(session) | Event::Renewed(session) => {
                self.was_opened = true;
                self.owner = Some(session.connection);
                self.is_attached = true;
                self.is_registered = true;
            }
            Event::Resumed { from, session } if self.owner == Some(*from) && self.is_registered => {
                self.owner = Some(session.connection);
                self.is_attached = true;
            }
            Event::Lost(session, _) if owns(session) => self.is_attached = false,
            Event::Closed(session, _) if owns(session) => self.owner = None,
            Event::Replaced(session) if owns(session) => {
                self.owner = None;
                self.is_registered = false;
            }
            Event::Unregistered(_) => self.is_registered = false,
            Event::Abandoned(_) if self.owner.is_none() => self.is_registered = true,
            _ => {}
        }
        self
    }

    fn expected_entry(self) -> State {
        match (self.owner.map(on), self.is_registered) {
            (Some(session), true) if self.is_attached => Some(Entry::Live(session)),
            (Some(session), true) => Some(Entry::Resumable(session)),
            (Some(session), false) => Some(Entry::Unregistered(session)),
            (None, true) => Some(Entry::Closing(on(0).device.into())),
            (None, false) => None,
        }
    }
}

/// Checks all continuations of `history`, and returns their number.
fn explore<'a>(
    events: &'a [Event<Session>],
    history: &mut Vec<&'a Event<Session>>,
    state: &State,
    world: World,
) -> usize {
    let mut orders = 0;
    for event in events {
        // The registry assigns each epoch once.
        if world.was_opened && matches!(event, Event::Opened(_) | Event::Renewed(_)) {
            continue;
        }
        history.push(event);
        let (next, effects) = step(state, event.clone());
        let mut after = world.after(event);
        assert_eq!(next, after.expected_entry(), "{history:?}");

        let is_released = world.owner.is_some() && after.owner.is_none() && after.is_registered;
        let is_abandoned = matches!(event, Event::Abandoned(_)) && world.owner.is_none();
        assert_eq!(effects.contains(&Effect::CloseInRegistry), is_released || is_abandoned, "{history:?}");
        after.ends_recorded += usize::from(effects.contains(&Effect::RecordSessionEnd));
        assert!(after.ends_recorded <= 1, "{history:?}");

        orders += 1 + if history.len() < DEPTH { explore(events, history, &next, after) } else { 0 };
        history.pop();
    }
    orders
}

#[test]
fn entry_matches_connections_and_registry_after_every_order_of_events() {
    let orders = explore(&events(), &mut Vec::new(), &None, World::default());
    assert!(orders > 500_000, "{orders}");
}

#[test]
fn audit_repairs_exactly_the_entries_that_disagree_with_the_connection() {
    let mut states = vec![None, Some(Entry::Closing(on(1).device.into()))];
    for connection in [1, 2] {
        states
            .extend([Entry::Live, Entry::Resumable, Entry::Unregistered].map(|it| Some(it(on(connection)))));
    }
    let agrees = |state: &State, location| match location {
        Location::Slot => [Entry::Live(on(1)), Entry::Unregistered(on(1))].map(Some).contains(state),
        Location::Detached => [Entry::Resumable(on(1)), Entry::Unregistered(on(1))].map(Some).contains(state),
        Location::Gone => state.as_ref().and_then(Entry::session) != Some(&on(1)),
    };
    for state in &states {
        for location in [Location::Slot, Location::Detached, Location::Gone] {
            let (next, effects) = step(state, Event::Audited(on(1), location));
            assert!(agrees(&next, location), "{state:?} at {location:?}");
            assert_eq!(next == *state, agrees(state, location), "{state:?} at {location:?}");
            assert_eq!(effects.contains(&Effect::RecordRepair), next != *state, "{state:?} at {location:?}");
        }
    }
}
