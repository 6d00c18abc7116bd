//! Tests the native engine against a scripted walsender, with input that is cut at every byte or violates the protocol.
//!
//! Both ends run on one thread, and `next_frames` also returns after a partial frame, so the test controls where each
//! read ends.

use std::time::{Duration, SystemTime};

use tokio::time::timeout;
use walpost_core::port::Source;
use walpost_core::protocol::frame::{Frame, StatusUpdate};
use walpost_core::protocol::lsn::Lsn;
use walpost_postgres::wal::stream::{Stream, StreamSettings};
use walpost_postgres::{Class, ConnectionSettings, Error, SlotName};
use walpost_testkit::relay::Says;
use walpost_testkit::walsender::{
    Postmaster, Status, Walsender, authentication, keepalive, message, welcome, xlog_data,
};

use crate::support::rig::LIMIT;

/// A timeout that is meant to expire.
const SOON: Duration = Duration::from_millis(100);
const ACKNOWLEDGED: u64 = 7;

pub(super) fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { timeout(LIMIT, test).await.unwrap() });
}

/// Returns settings whose timeout is so long that no ping is sent during a test.
fn settings() -> StreamSettings {
    let publications = vec!["plain".to_owned(), r#"My,"'\"#.to_owned()];
    StreamSettings::new(SlotName::new("1st").unwrap(), publications, Lsn::new(0x1_0000_00AB), Lsn::new(ACKNOWLEDGED))
        .with_wal_sender_timeout(10 * LIMIT)
}

/// Connects with these URL parameters to a server that follows the script.
async fn connect(
    parameters: &str,
    limit: Duration,
    settings: &StreamSettings,
    script: impl AsyncFnOnce(&mut Walsender),
) -> (Result<Stream, Error>, Walsender) {
    let postmaster = Postmaster::listen().await.unwrap();
    let url = format!("{}?{parameters}", postmaster.url().unwrap());
    let connection = ConnectionSettings::from_url(&url, |_| None).unwrap().with_connect_timeout(limit);
    let serve = async {
        let mut server = postmaster.accept().await.unwrap();
        script(&mut server).await;
        server
    };
    tokio::join!(Stream::connect(&connection, &connection.endpoints()[0], settings), serve)
}

/// Connects to a server that answers the startup message with these bytes.
async fn answered(parameters: &str, settings: &StreamSettings, answer: &[u8]) -> (Result<Stream, Error>, Walsender) {
    connect(parameters, LIMIT, settings, async |server| {
        server.greet().await.unwrap();
        server.send(answer).await.unwrap();
    })
    .await
}

/// Returns a stream whose `START_REPLICATION` command and first status update the server has read.
async fn streaming(settings: &StreamSettings) -> (Stream, Walsender) {
    let (stream, mut server) = answered("", settings, &welcome()).await;
    assert_eq!(server.receive().await.unwrap().0, b'Q');
    assert_eq!(
        server.status().await.unwrap().unwrap().flushed,
        ACKNOWLEDGED,
        "must not confirm the start position, which may be ahead"
    );
    (stream.unwrap(), server)
}

/// Encodes the frames as they were on the wire.
fn as_sent(frames: &[Frame]) -> Vec<u8> {
    let sent = |frame: &Frame| match frame {
        Frame::XLogData(frame) => xlog_data(frame.wal_start.get(), &frame.data),
        Frame::Keepalive(frame) => keepalive(frame.wal_end.get()),
    };
    frames.iter().flat_map(sent).collect()
}

async fn read_to_end(stream: &mut Stream) -> (Vec<u8>, Error) {
    let mut frames = Vec::new();
    loop {
        if let Err(error) = stream.next_frames(&mut frames).await {
            return (as_sent(&frames), error);
        }
    }
}

fn confirm(stream: &mut Stream, position: u64, reply_requested: bool) {
    stream.confirm(StatusUpdate { confirmed: Lsn::new(position), reply_requested }).unwrap();
}

#[test]
fn quotes_names_and_keeps_frames_sent_with_copy_both_response() {
    run(async {
        let (stream, mut server) = answered("", &settings(), &[welcome(), keepalive(9)].concat()).await;
        let command = r#"START_REPLICATION SLOT "1st" LOGICAL 1/AB (proto_version '1', publication_names '"plain","My,""''\"', messages 'true')"#;
        assert_eq!(String::from_utf8(server.receive().await.unwrap().1).unwrap(), format!("{command}\0"));
        let mut frames = Vec::new();
        stream.unwrap().next_frames(&mut frames).await.unwrap();
        assert_eq!(as_sent(&frames), keepalive(9));
    });
}

#[test]
fn reassembles_frames_split_at_any_two_bytes() {
    run(async {
        let (mut stream, mut server) = streaming(&settings()).await;
        let (first, second, third) = (xlog_data(1, b"d\0\0\0\x04"), keepalive(2), xlog_data(3, b""));
        let notices = [message(b'N', b"Mx\0\0"), message(b'S', b"a\0b\0")].concat();
        let (sent, expected) = ([&first[..], &notices, &second, &third].concat(), [first, second, third].concat());
        for (one, other) in (1..sent.len()).flat_map(|other| (1..other).map(move |one| (one, other))) {
            let mut frames = Vec::new();
            for part in [&sent[..one], &sent[one..other], &sent[other..]] {
                tokio::select! {
                    biased;
                    received = stream.next_frames(&mut frames) => panic!("received {received:?} before anything was sent"),
                    // This cancels `next_frames`, as the driver does whenever another event occurs.
                    sent = server.send(part) => sent.unwrap(),
                }
                stream.next_frames(&mut frames).await.unwrap();
            }
            assert_eq!(as_sent(&frames), expected, "cut at {one} and {other}");
        }
    });
}

#[test]
fn reads_backlog_in_batches_up_to_last_frame() {
    run(async {
        let (mut stream, mut server) = streaming(&settings()).await;
        let sent: Vec<u8> = (0..50_000).flat_map(|position| xlog_data(position, &[7; 300])).collect();
        let (mut frames, mut batches) = (Vec::new(), 0);
        let read = async {
            while frames.len() < 50_000 {
                stream.next_frames(&mut frames).await.unwrap();
                batches += 1;
            }
        };
        tokio::join!(server.send(&sent), read).0.unwrap();
        assert!(as_sent(&frames) == sent && batches < 5_000, "{batches} batches");
    });
}

/// Sends the bytes repeatedly, and returns whether the stream ever delays a read. An immediate read cannot time out,
/// because the runtime polls sockets before timers.
async fn delays_read(tries: usize, bytes: impl Fn() -> Vec<u8>) -> bool {
    let (mut stream, mut server) = streaming(&settings()).await;
    for _ in 0..tries {
        server.send(&bytes()).await.unwrap();
        if timeout(Duration::from_millis(3), stream.next_frames(&mut Vec::new())).await.is_err() {
            return true;
        }
    }
    false
}

#[test]
fn delays_reads_for_backlog_and_keepalives() {
    let old_transaction = || {
        let since_2000 = SystemTime::UNIX_EPOCH.elapsed().unwrap() - Duration::from_secs(946_684_800);
        let now = u64::try_from(since_2000.as_micros()).unwrap();
        let sent_at =
            |micros: u64, data: &[u8]| message(b'd', &[&b"w"[..], &[0; 16], &micros.to_be_bytes(), data].concat());
        [sent_at(now - 1_000, &[&b"B"[..], &[0; 20]].concat()), sent_at(now, b"I")].concat()
    };
    run(async {
        assert!(delays_read(1_000, old_transaction).await);
        assert!(delays_read(1_000, || keepalive(1)).await);
    });
}

#[test]
fn disconnect_at_any_byte_yields_complete_frames_and_transient_error() {
    run(async {
        let (welcome, frame) = (welcome(), xlog_data(1, b"row"));
        let sent = [welcome.clone(), frame.repeat(2)].concat();
        for end in 0..=sent.len() {
            let (stream, _server) = connect("", LIMIT, &settings(), async |server| {
                server.greet().await.unwrap();
                server.send(&sent[..end]).await.unwrap();
                server.hang_up().await.unwrap();
            })
            .await;
            assert_eq!(stream.is_ok(), end >= welcome.len(), "{end}");
            let (frames, error) = match stream {
                Ok(mut stream) => read_to_end(&mut stream).await,
                Err(error) => (Vec::new(), error),
            };
            assert_eq!(frames, frame.repeat(end.saturating_sub(welcome.len()) / frame.len()), "{end}");
            assert_eq!(error.class(), Class::Transient, "{end}: {error}");
        }
    });
}

#[test]
fn reports_stream_error_after_earlier_frames_and_ignores_later_ones() {
    run(async {
        let fatal = message(b'E', b"SFATAL\0C57P01\0Mgone\0Dwhy\0Hwait\0\0");
        for (end, class, pattern) in [
            (fatal, Class::ShuttingDown, "gone (why) [SQLSTATE 57P01] (the server's hint: wait)"),
            (message(b'C', b"COPY 0\0"), Class::Transient, "[postgres_stream_ended]"),
            (message(b'c', b""), Class::Transient, "[postgres_stream_ended]"),
            (message(b'Z', b"I"), Class::Unforeseen, "[postgres_protocol_error] … 'Z'"),
            (message(b'd', b""), Class::Unforeseen, "empty CopyData"),
            (message(b'd', b"w\0"), Class::Unforeseen, "has 2 bytes"),
            (b"d\0\0\0\0".to_vec(), Class::Unforeseen, "[postgres_protocol_error] … 0"),
            (b"d\x7F\xFF\xFF\xFF".to_vec(), Class::Unforeseen, "[postgres_protocol_error] … 2147483647"),
        ] {
            let (mut stream, mut server) = streaming(&settings()).await;
            server.send(&[keepalive(1), end, keepalive(2)].concat()).await.unwrap();
            let (frames, error) = read_to_end(&mut stream).await;
            assert_eq!((frames, error.class()), (keepalive(1), class), "{error}");
            assert!(error.to_string().says(pattern), "{error}");
        }
    });
}

#[test]
fn confirms_during_partial_frame_and_never_moves_backwards() {
    run(async {
        let (mut stream, mut server) = streaming(&settings()).await;
        server.send(&xlog_data(1, &[0; 100])[..50]).await.unwrap();
        stream.next_frames(&mut Vec::new()).await.unwrap();
        confirm(&mut stream, 20, true);
        confirm(&mut stream, 30, false);
        assert_eq!(server.status().await.unwrap(), Some(Status { flushed: 30, reply_requested: true }));
        confirm(&mut stream, 10, false);
        assert_eq!(server.status().await.unwrap(), Some(Status { flushed: 30, reply_requested: false }));
    });
}

#[test]
fn unread_stream_pings_until_dropped() {
    run(async {
        let (stream, mut server) = streaming(&settings().with_wal_sender_timeout(SOON)).await;
        for _ in 0..3 {
            assert_eq!(server.status().await.unwrap(), Some(Status { flushed: ACKNOWLEDGED, reply_requested: true }));
        }
        drop(stream);
        while server.status().await.is_ok() {}
    });
}

#[test]
fn finish_succeeds_only_if_server_answers_after_last_status() {
    run(async {
        for is_answered in [true, false] {
            let (mut stream, mut server) = streaming(&settings()).await;
            confirm(&mut stream, 20, false);
            let serve = async {
                assert_eq!(server.status().await.unwrap().unwrap().flushed, 20);
                assert_eq!(server.status().await.unwrap(), None);
                server.send(&xlog_data(30, b"row")).await.unwrap();
                if is_answered {
                    server.send(&[message(b'c', b""), message(b'Z', b"I")].concat()).await.unwrap();
                    assert_eq!(server.receive().await.unwrap().0, b'X');
                }
                server.hang_up().await.unwrap();
            };
            assert_eq!(tokio::join!(stream.finish_within(LIMIT), serve).0.is_ok(), is_answered);
        }
    });
}

#[test]
fn connect_times_out_if_server_freezes_at_any_step() {
    run(async {
        let welcome = welcome();
        let scram = authentication(10, b"SCRAM-SHA-256\0\0");
        let plaintext =
            [&[][..], &scram, &welcome[..9], &welcome[..welcome.len() - 1]].map(|reply| [b"N", reply].concat());
        for reply in [Vec::new(), b"S".to_vec()].iter().chain(&plaintext) {
            let (stream, _server) =
                connect("", SOON, &settings(), async |server| server.send(reply).await.unwrap()).await;
            assert!(matches!(stream, Err(Error::Deadline { .. })), "{reply:?}: {stream:?}");
        }
    });
}

#[test]
fn sends_no_password_without_required_channel_binding() {
    run(async {
        let scram = authentication(10, b"SCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0");
        for request in [welcome(), authentication(3, b""), authentication(5, b"salt"), scram] {
            let (stream, mut server) = answered("channel_binding=require", &settings(), &request).await;
            assert!(matches!(stream, Err(Error::NoChannelBinding)), "{stream:?}");
            assert!(server.receive().await.is_err());
        }
    });
}

#[test]
fn rejects_server_that_skips_scram_proof_or_tls() {
    run(async {
        let unproved = [authentication(10, b"SCRAM-SHA-256\0\0"), welcome()].concat();
        let (stream, _server) = answered("", &settings(), &unproved).await;
        assert!(matches!(stream, Err(Error::Protocol { .. })), "{stream:?}");
        for answer in [b"N", b"S"] {
            let reply = [answer, &welcome()[..]].concat();
            let script = async |server: &mut Walsender| server.send(&reply).await.unwrap();
            let (stream, _server) = connect("sslmode=require", LIMIT, &settings(), script).await;
            assert!(matches!(stream, Err(Error::Tls { .. })), "{stream:?}");
        }
    });
}
