//! Opens a polled table through the adapter, without a relay.

use walpost_core::router::outbox::Outbox;
use walpost_core::router::{Mapping, Router};
use walpost_postgres::ConnectionSettings;
use walpost_postgres::admin::inspect::{OutboxSubject, inspect_table};
use walpost_postgres::client::sql::Session;
use walpost_postgres::poll::{Options, PolledTable};

use crate::support::polling::Polling;
use crate::support::rig::LIMIT;

pub(crate) async fn open_table(rig: &Polling) -> (Session, PolledTable) {
    let connection = ConnectionSettings::from_url(&rig.database.url(), |_| None).unwrap().stateless();
    let session = Session::connect(&connection, LIMIT).await.unwrap();
    let name = walpost::config::parse_table("outbox").unwrap();
    let subject = OutboxSubject { table: name.clone(), columns: Vec::new() };
    let shape = inspect_table(&session, &subject).await.unwrap().found.unwrap();
    let outbox = Outbox { table: name, router: Router::new(Mapping::default()).unwrap() };
    (session, PolledTable::new(outbox, Options::default(), shape, None))
}
