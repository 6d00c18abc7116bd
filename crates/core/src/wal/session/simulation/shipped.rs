//! Drives a session as walpost's own driver does: with all settings, lookups of names, and a schema registry.
//!
//! The other runs use a session as a library may, with only the released actions. This part has its own random numbers,
//! so that it does not change those runs.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::num::NonZeroU64;

use super::server::{self, Server, TABLES};
use crate::codes;
use crate::delivery::throttle::RateLimit;
use crate::diagnostics::failure::{Class, Failure};
use crate::diagnostics::route_error::{PendingSchema, RouteError};
use crate::dlq::deferral::UnlistedTable;
use crate::port::Ticket;
use crate::problem::Problem;
use crate::protocol::frame::Frame;
use crate::protocol::lsn::Lsn;
use crate::protocol::pgoutput::{Message, Relation};
use crate::record::Record;
use crate::router::transform::{Attributes, Columns, Route, Transform};
use crate::table::TableName;
use crate::table::description::Description;
use crate::table::name_lookup::{Location, NameLookup, NameRequest, Schema, Schemas, Snapshot};
use crate::util::random::Random;
use crate::wal::session::{Session, Settings, Start};

/// The name that PostgreSQL 14 and 15 keep sending for the first outbox after its schema was renamed.
const FORMER_SCHEMA: &str = "staging";

const SCHEMAS_VERSION: &str = "1";

const SHAPE_WITH_DOMAIN: u8 = 2;

thread_local! {
    /// The routers are shared between runs, and each run has a thread to itself.
    static IS_REGISTRY_DOWN: Cell<bool> = const { Cell::new(false) };
}

/// Routes a row as usual, unless its schema is unavailable.
#[derive(Debug)]
pub(super) struct Registry;

impl Transform for Registry {
    fn columns(&self) -> Columns<'_> {
        Columns::default()
    }

    fn apply(&self, _: &Attributes<'_>, route: &mut Route<'_>) -> Result<Record, RouteError> {
        if IS_REGISTRY_DOWN.get() {
            let problem = Problem::new(codes::REGISTRY_UNAVAILABLE, "the registry is down").into();
            return Err(RouteError::Pending(PendingSchema { problem, is_missing: false }));
        }
        Ok(route(None)?)
    }
}

#[derive(Debug)]
pub(super) struct Shipped {
    random: Random,
    has_faults: bool,
    /// Whether this connection has [`FORMER_SCHEMA`] for the first outbox.
    has_stale_name: bool,
    /// Whether the server sends a `Relation` message after a schema is renamed, as PostgreSQL 16 and later do.
    reports_renames: bool,
    /// The unanswered lookup.
    pub(super) lookup: Option<NameRequest>,
    /// Whether this session has been paused for a schema.
    pub(super) has_awaited_schema: bool,
    pub(super) coverage: Coverage,
}

/// Counts the cases that only these runs reach.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Coverage {
    pub(super) lookups: u64,
    pub(super) stale_names: u64,
    pub(super) schema_waits: u64,
    pub(super) rate_limits: u64,
}

impl Coverage {
    pub(super) fn add(&mut self, other: Self) {
        self.lookups += other.lookups;
        self.stale_names += other.stale_names;
        self.schema_waits += other.schema_waits;
        self.rate_limits += other.rate_limits;
    }

    pub(super) fn is_complete(self) -> bool {
        self.lookups > 0 && self.stale_names > 0 && self.schema_waits > 0 && self.rate_limits > 0
    }
}

/// Adds an unlisted table that gets no rows, and a former name that has no dead letters. Neither may change what
/// becomes of another table's rows. The session's unit tests cover rows and dead letters under those names.
fn add_idle_tables(start: &mut Start) {
    let table = TableName { schema: "public".to_owned(), table: "next_outbox".to_owned() };
    start.unlisted_tables.push(UnlistedTable { table, id_column: None, route_column: None, key_column: None });
    let former_name = TableName { schema: FORMER_SCHEMA.to_owned(), table: TABLES[0].2.to_owned() };
    start.dlq_table_names.entry(TABLES[0].0).or_default().insert(former_name);
}

impl Shipped {
    pub(super) fn new(seed: u64) -> Self {
        IS_REGISTRY_DOWN.set(false);
        Self {
            random: Random::new(!seed),
            has_faults: true,
            has_stale_name: false,
            reports_renames: false,
            lookup: None,
            has_awaited_schema: false,
            coverage: Coverage::default(),
        }
    }

    /// Draws the settings of the next session, and the kind of its server.
    pub(super) fn begin(&mut self, settings: &mut Settings, start: &mut Start) {
        // A lookup belongs to its session, so the next one gets no answer to it.
        self.lookup = None;
        self.has_awaited_schema = false;
        self.reports_renames = self.random.one_in(3);
        // The divergence check looks up no names, because it publishes nothing.
        self.has_stale_name = !self.reports_renames && start.retraces_from.is_none() && self.random.one_in(2);
        let mut rate_limit = RateLimit::default();
        if self.has_faults && self.random.one_in(5) {
            rate_limit.events = NonZeroU64::new(self.random.pick(&[5, 50]));
        }
        settings.rate_limit = rate_limit;
        settings.small_dlq = self.random.pick(&[0, 0, 2, 500]);
        settings.follows_renames = true;
        if self.random.one_in(3) {
            add_idle_tables(start);
        }
    }

    /// Returns the position at which the next session stops by itself, and whether it then waits for a request.
    pub(super) fn last_position(&mut self, server: &Server) -> Option<(Lsn, bool)> {
        let stops = self.has_faults && self.random.one_in(8);
        stops.then(|| (Lsn::new(server.insert), self.random.one_in(2)))
    }

    /// Returns a frame with the former name, if this server would send that in its place.
    pub(super) fn with_stale_name(&self, frame: &Frame) -> Option<Frame> {
        let Frame::XLogData(data) = frame else { return None };
        match Message::parse(&data.data) {
            Ok(Message::Relation(relation)) if self.has_stale_name && relation.id == TABLES[0].0 => {
                Some(server::frame(0, &Message::Relation(Relation { namespace: FORMER_SCHEMA, ..relation })))
            }
            _ => None,
        }
    }

    /// Takes a lookup. `is_describing` is whether another query of the catalog is outstanding.
    pub(super) fn look_up(&mut self, lookup: NameRequest, is_describing: bool) {
        assert!(!is_describing && self.lookup.is_none(), "a query of the catalog is already outstanding");
        self.lookup = Some(lookup);
    }

    /// Checks that the session reads nothing while a row waits.
    pub(super) fn check_pause(&mut self, session: &Session) {
        let is_paused = self.lookup.is_some() || session.decoder.schema_wait.is_some();
        assert!(!is_paused || !session.wants_frames(), "frames are accepted while a row waits");
        if session.decoder.schema_wait.is_some() && !std::mem::replace(&mut self.has_awaited_schema, true) {
            self.coverage.schema_waits += 1;
        }
    }

    /// Answers the lookup. Returns the OID of an outbox that the session has just recognized, and so must describe.
    pub(super) fn answer(&mut self, session: &mut Session, server: &Server) -> Option<u32> {
        let request = self.lookup.take()?;
        let table = TABLES.iter().position(|table| table.0 == request.relation).expect("a table of the publication");
        let mut by_oid = BTreeMap::new();
        for (oid, (_, schema, _)) in (0..).zip(TABLES) {
            by_oid.insert(oid, Schema { name: schema.to_owned(), xmin: 1 });
        }
        let schemas = Schemas { version: SCHEMAS_VERSION.to_owned(), by_oid };
        let snapshot = Snapshot { position: Lsn::new(server.insert), xmax: 1000, in_progress: Vec::new() };
        session.name_looked_up(NameLookup {
            location: Some(Location { schema: u32::try_from(table).unwrap(), table: TABLES[table].2.to_owned() }),
            schemas: (request.schemas_version != SCHEMAS_VERSION).then_some(schemas),
            snapshot: (!self.reports_renames).then_some(snapshot),
        });
        self.coverage.lookups += 1;
        let is_recognized = table == 0 && !request.is_recheck;
        self.coverage.stale_names += u64::from(is_recognized);
        is_recognized.then_some(request.relation)
    }

    /// With a transform, a replay is routed again. It may have another shape than the table has now, so its payload's
    /// domain must be known.
    pub(super) fn with_all_types(description: Description) -> Description {
        Description { types: server::description(0, SHAPE_WITH_DOMAIN).types, ..description }
    }

    /// Starts or ends an outage of the registry at random.
    pub(super) fn toggle_registry(&mut self) {
        let is_down = IS_REGISTRY_DOWN.get();
        if self.has_faults && self.random.one_in(if is_down { 8 } else { 40 }) {
            IS_REGISTRY_DOWN.set(!is_down);
        }
    }

    pub(super) fn stop_faults(&mut self) {
        self.has_faults = false;
        IS_REGISTRY_DOWN.set(false);
    }

    /// Asks what the driver asks for its log and its metrics, and checks that the answers agree.
    pub(super) fn query(&mut self, session: &mut Session, in_flight: Option<Ticket>) {
        assert!(session.take_lossy_values().is_empty(), "every simulated value is preserved");
        assert_eq!(session.is_transactional(), session.settings.transactions.is_some());
        assert!(session.wants_frames() || session.is_waiting_for_sink(), "the sink is not hurried");
        assert!(
            session.is_rejection(&Failure::new(Class::Row, Problem::new(codes::UNEXPECTED, ""))),
            "the policy does not apply to a bad row"
        );
        self.coverage.rate_limits += u64::from(!session.rate_limited().is_zero());
        if let Some(ticket) = in_flight.filter(|ticket| session.dispatcher.ledger.is_in_flight(*ticket)) {
            let is_replay = session.dispatcher.ledger.is_replay(ticket);
            assert!(is_replay || !session.is_probe(ticket), "a row of the stream counts as a probe");
            assert_eq!(session.commit_time(ticket).is_none(), is_replay, "only a replay has no commit time");
            assert!(session.label(ticket).message_id.is_some(), "a record in flight has no label");
            assert!(session.topic(ticket).is_some(), "a record in flight has no topic");
        }
    }
}
