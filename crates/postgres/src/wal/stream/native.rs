//! The engine that is ours: frames are read by whoever asks for them, all of one read at once, and nothing is read ahead.
//!
//! The server is told by a task of its own, which waits for no read: it hears from us while no frame is wanted, and while one is half here.

mod read_pause;

use std::time::{Duration, SystemTime};

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use read_pause::Rest;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use walpost_core::protocol::frame::{Frame, StatusUpdate};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;

use super::StreamSettings;
use super::target::Target;
use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::{Error, Phase};
use crate::client::replication::message::tag;
use crate::client::replication::{Chatter, Incoming, Outgoing, Session, within};

const PHASE: Phase = Phase::Streaming;

/// How often within `wal_sender_timeout` the server is asked for a sign of life. It pings only those who are silent; and while it decodes what
/// it does not send it reads only twice in that time (`WalSndUpdateProgress`), so the question has to lie there by then.
const PINGS_PER_TIMEOUT: u32 = 4;

pub(super) struct Stream {
    incoming: Incoming,
    news: watch::Sender<News>,
    teller: JoinHandle<Result<Outgoing, Error>>,
    target: Target,
    chatter: Chatter,
    /// Where resting helps.
    rest: Option<Rest>,
    rests_until: Option<Instant>,
    /// What the first status said.
    first_confirmed: Lsn,
    /// Why the stream ended, while frames that came before are handed over.
    ended: Option<Error>,
}

/// What the server is to be told. Only the last counts.
#[derive(Clone, Copy)]
struct News {
    confirmed: Lsn,
    /// How often a reply was requested so far.
    requests: u64,
    is_last: bool,
}

impl Stream {
    pub(super) async fn connect(
        connection: &ConnectionSettings,
        endpoint: &Endpoint,
        settings: &StreamSettings,
    ) -> Result<Self, Error> {
        let start = async {
            let mut session = Session::open(connection, endpoint, &settings.server_options()).await?;
            session.start_streaming(&command(settings)).await?;
            Ok(session)
        };
        let Session { incoming, outgoing, is_loopback, chatter } =
            within(connection.connect_timeout(), Phase::Starting, start).await?;
        let (news, to_tell) = watch::channel(News { confirmed: settings.acknowledged, requests: 0, is_last: false });
        let teller = tokio::spawn(tell(outgoing, to_tell, settings.wal_sender_timeout / PINGS_PER_TIMEOUT));
        Ok(Self {
            incoming,
            news,
            teller,
            target: Target::new(connection, endpoint, settings),
            chatter,
            rest: is_loopback.then(Rest::default),
            rests_until: None,
            first_confirmed: settings.acknowledged,
            ended: None,
        })
    }

    pub(super) async fn next_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), Error> {
        if let Some(error) = self.ended.take() {
            return Err(error);
        }
        if let Some(until) = self.rests_until {
            sleep_until(until).await;
            self.rests_until = None;
        }
        let before = into.len();
        self.incoming.fill(PHASE).await?;
        self.ended = self.take_frames(into).err();
        let frames = into.get(before..).unwrap_or_default();
        self.chatter.note(!frames.is_empty() && frames.iter().all(|frame| matches!(frame, Frame::Keepalive(_))));
        let rest = self.rest.as_mut().and_then(|rest| rest.after(frames, wall_clock()));
        self.rests_until = rest.map(|rest| Instant::now() + rest);
        Ok(())
    }

    fn take_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), Error> {
        while let Some(message) = self.incoming.take(PHASE)? {
            match message.tag {
                tag::COPY_DATA => {
                    let frame = Frame::parse(message.body);
                    into.push(frame.map_err(|error| Error::Protocol { phase: PHASE, reason: error.to_string() })?);
                }
                // A server that shuts down says the second without the first (`WalSndDone`).
                tag::COPY_DONE | tag::COMMAND_COMPLETE => return Err(Error::Ended),
                _ => return Err(message.out_of_place(PHASE)),
            }
        }
        Ok(())
    }

    /// Where it cannot be written, the next read tells why, and in the server's own words if it had any.
    pub(super) fn confirm(&mut self, status: StatusUpdate) {
        self.news.send_modify(|news| {
            news.confirmed = news.confirmed.max(status.confirmed);
            news.requests += u64::from(status.reply_requested);
        });
    }

    /// Where nothing was confirmed that the server did not know, nothing can go wrong.
    pub(super) async fn finish(&mut self, patience: Duration) -> Result<(), Error> {
        let confirmed = self.news.borrow().confirmed;
        match timeout(patience, self.say_goodbye()).await {
            _ if confirmed == self.first_confirmed => Ok(()),
            Ok(said) => said,
            // In the midst of a transaction a walsender reads only once it cannot write (`WalSndWriteData`): no more is read, and the slot tells.
            Err(_) => self.target.wait_until_confirmed(confirmed).await,
        }
    }

    /// The server reads in order: once it has answered CopyDone it has taken the last status, and once it is ready again the slot is free.
    async fn say_goodbye(&mut self) -> Result<(), Error> {
        self.news.send_modify(|news| news.is_last = true);
        let mut outgoing = (&mut self.teller).await.map_err(|_| Error::Ended)??;
        self.skip_to(tag::COPY_DONE).await?;
        // The rest is courtesy.
        if self.skip_to(tag::READY_FOR_QUERY).await.is_ok() {
            let _ = outgoing.say(frontend::terminate).await;
        }
        Ok(())
    }

    /// Drops what comes before such a message. Who comes next is sent it again.
    async fn skip_to(&mut self, tag: u8) -> Result<(), Error> {
        while self.incoming.next(PHASE).await?.tag != tag {}
        Ok(())
    }
}

impl Drop for Stream {
    /// The socket is closed once the task has let go of its half.
    fn drop(&mut self) {
        self.teller.abort();
    }
}

/// The grammar of replication commands knows no escapes but the doubled quote (`repl_scanner.l`).
fn command(settings: &StreamSettings) -> String {
    let StreamSettings { slot, start, .. } = settings;
    let publications = settings.quoted_publications().collect::<Vec<_>>().join(",").replace('\'', "''");
    let options = format!("proto_version '1', publication_names '{publications}', messages 'true'");
    format!("START_REPLICATION SLOT \"{slot}\" LOGICAL {start} ({options})")
}

/// Sends a status at once, whenever there is news, and as a ping; after the last, CopyDone.
async fn tell(
    mut outgoing: Outgoing,
    mut news: watch::Receiver<News>,
    between_pings: Duration,
) -> Result<Outgoing, Error> {
    let (mut requested, mut ping_at) = (0, Instant::now() + between_pings);
    loop {
        let News { confirmed, requests, is_last } = *news.borrow_and_update();
        let reply_requested = requests > requested || Instant::now() >= ping_at;
        if reply_requested {
            (requested, ping_at) = (requests, Instant::now() + between_pings);
        }
        outgoing.send(PHASE, |into| encode(StatusUpdate { confirmed, reply_requested }, into)).await?;
        if is_last {
            outgoing.say(frontend::copy_done).await?;
            return Ok(outgoing);
        }
        if let Ok(Err(_)) = timeout_at(ping_at, news.changed()).await {
            return Err(Error::Ended);
        }
    }
}

fn encode(status: StatusUpdate, into: &mut BytesMut) -> std::io::Result<()> {
    let mut body = BytesMut::new();
    status.encode(wall_clock(), &mut body);
    frontend::CopyData::new(body)?.write(into);
    Ok(())
}

fn wall_clock() -> Timestamp {
    let micros = SystemTime::UNIX_EPOCH.elapsed().ok().and_then(|since| i64::try_from(since.as_micros()).ok());
    micros.and_then(Timestamp::from_unix_micros).unwrap_or_default()
}
