use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, PipeReader};
use std::pin::pin;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::Poll;

use bytes::Bytes;

use super::*;
use crate::backends::sink::line::tests::record;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a record with the given ordinal, which the tests also use as its ticket.
fn numbered(number: u64) -> Record {
    let mut record = record();
    record.identity.ordinal = number;
    record
}

fn publish(sink: &mut Stdout, numbers: std::ops::Range<u64>) {
    for number in numbers {
        sink.publish(Ticket(number), &numbered(number)).unwrap();
    }
}

/// Publishes until the queue is full, and returns how many were accepted.
fn fill(sink: &mut Stdout) -> u64 {
    let mut accepted = 0;
    loop {
        match sink.publish(Ticket(accepted), &numbered(accepted)) {
            Ok(()) => accepted += 1,
            Err(refusal) => {
                assert_eq!(refusal, Refusal::Full);
                return accepted;
            }
        }
    }
}

/// Waits for `count` delivery reports.
async fn deliveries(sink: &mut Stdout, count: usize) -> Vec<Delivery> {
    let mut deliveries = Vec::new();
    while deliveries.len() < count {
        tokio::time::timeout(TIMEOUT, sink.next_deliveries(&mut deliveries)).await.expect("no delivery in time");
    }
    assert_eq!(deliveries.len(), count);
    deliveries
}

/// Returns whether no delivery report is ready.
async fn has_no_reports(sink: &mut Stdout) -> bool {
    let mut reported = Vec::new();
    let mut next = pin!(sink.next_deliveries(&mut reported));
    std::future::poll_fn(|context| Poll::Ready(next.as_mut().poll(context).is_pending())).await
}

fn ordinals(lines: &[String]) -> Vec<u64> {
    let ordinal = |line: &String| {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        line["position"]["ordinal"].as_u64().unwrap()
    };
    lines.iter().map(ordinal).collect()
}

/// Reads lines until the writer closes the pipe.
fn spawn_reader(output: PipeReader) -> std::thread::JoinHandle<Vec<String>> {
    std::thread::spawn(move || BufReader::new(output).lines().map(Result::unwrap).collect())
}

#[tokio::test]
async fn writes_complete_lines_in_order() {
    let (reader, writer) = io::pipe().unwrap();
    let reader = spawn_reader(reader);
    let mut sink = Stdout::into_writer(writer, 10_000, 1 << 30).unwrap();
    publish(&mut sink, 0..5000);
    let deliveries = deliveries(&mut sink, 5000).await;
    for (number, delivery) in (0..5000).zip(&deliveries) {
        assert_eq!(*delivery, Delivery { ticket: Ticket(number), outcome: Ok(()) });
    }
    drop(sink);
    assert_eq!(ordinals(&reader.join().unwrap()), (0..5000).collect::<Vec<_>>());
}

/// A writer that signals each flush and blocks until the test releases it.
struct BlockingFlush {
    flush_started: Sender<()>,
    released: Receiver<()>,
}

impl Write for BlockingFlush {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.flush_started.send(()).unwrap();
        self.released.recv().map_err(io::Error::other)
    }
}

#[tokio::test]
async fn acknowledges_line_only_after_flush() {
    let (flush_started, flushes) = channel();
    let (release, released) = channel();
    let mut sink = Stdout::into_writer(BlockingFlush { flush_started, released }, 10, 1 << 20).unwrap();
    publish(&mut sink, 0..1);
    flushes.recv_timeout(TIMEOUT).unwrap();
    assert!(has_no_reports(&mut sink).await);
    release.send(()).unwrap();
    assert_eq!(deliveries(&mut sink, 1).await, [Delivery { ticket: Ticket(0), outcome: Ok(()) }]);
}

#[tokio::test]
async fn lines_queued_during_flush_share_one_flush() {
    let (flush_started, flushes) = channel();
    let (release, released) = channel();
    let mut sink = Stdout::into_writer(BlockingFlush { flush_started, released }, 100, 1 << 20).unwrap();
    publish(&mut sink, 0..1);
    flushes.recv_timeout(TIMEOUT).unwrap();
    publish(&mut sink, 1..100);
    release.send(()).unwrap();
    release.send(()).unwrap();
    deliveries(&mut sink, 100).await;
    assert_eq!(flushes.try_iter().count(), 1);
}

#[tokio::test]
async fn closed_pipe_fails_pending_and_later_records() {
    let (reader, mut writer) = io::pipe().unwrap();
    drop(reader);
    // A process that another test is starting holds a copy of the read end until it calls exec.
    while writer.write_all(b"\n").is_ok() {}
    let mut sink = Stdout::into_writer(writer, 10, 1 << 20).unwrap();
    publish(&mut sink, 0..1);
    let [Delivery { ticket: Ticket(0), outcome: Err(failure) }] = &deliveries(&mut sink, 1).await[..] else {
        panic!("the record did not fail");
    };
    assert_eq!(failure.class, Class::Configuration);
    assert!(failure.problem.to_string().contains("[output_closed]"), "{failure}");
    let refusal = sink.publish(Ticket(1), &record()).unwrap_err();
    assert_eq!(refusal, Refusal::Failed(failure.clone()));
    assert_eq!(sink.reset().await, Err(failure.clone()));
    assert!(has_no_reports(&mut sink).await, "a record was reported twice");
}

#[tokio::test]
async fn closing_stalled_pipe_fails_all_pending_records() {
    let (reader, writer) = io::pipe().unwrap();
    let mut sink = Stdout::into_writer(writer, 5000, 1 << 30).unwrap();
    let accepted = fill(&mut sink);
    drop(reader);
    let deliveries = deliveries(&mut sink, usize::try_from(accepted).unwrap()).await;
    let failed: BTreeSet<_> =
        deliveries.iter().filter(|delivery| delivery.outcome.is_err()).map(|delivery| delivery.ticket.0).collect();
    // Earlier batches that fit in the pipe count as delivered. A pipe holds a few hundred lines.
    let first = *failed.first().unwrap();
    assert!(first < 1000, "{first}");
    assert_eq!(failed, (first..accepted).collect(), "a record was delivered after a failed one");
}

#[tokio::test]
async fn unread_pipe_fills_queue_without_loss() {
    for (max_records, max_bytes) in [(3000, usize::MAX), (usize::MAX, 1 << 20)] {
        let (reader, writer) = io::pipe().unwrap();
        let mut sink = Stdout::into_writer(writer, max_records, max_bytes).unwrap();
        let accepted = fill(&mut sink);
        assert!(sink.shared.lock().unsettled_bytes <= max_bytes);
        let reader = spawn_reader(reader);
        let deliveries = deliveries(&mut sink, usize::try_from(accepted).unwrap()).await;
        assert!(deliveries.iter().all(|delivery| delivery.outcome.is_ok()));
        drop(sink);
        assert_eq!(ordinals(&reader.join().unwrap()), (0..accepted).collect::<Vec<_>>());
    }
}

/// A writer that blocks in one write until the test releases it.
struct StallingWriter {
    calls: usize,
    stalls_at: usize,
    stalled: Sender<()>,
    released: Receiver<()>,
    output: Arc<Mutex<Vec<u8>>>,
}

impl Write for StallingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.calls += 1;
        if self.calls == self.stalls_at {
            self.stalled.send(()).unwrap();
            self.released.recv().map_err(io::Error::other)?;
        }
        self.output.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A sink whose writer stalls at one write.
struct StallingSink {
    sink: Stdout,
    has_stalled: Receiver<()>,
    release: Sender<()>,
    output: Arc<Mutex<Vec<u8>>>,
}

fn stalling_sink(stalls_at: usize, max_records: usize, max_bytes: usize) -> StallingSink {
    let (stalled, has_stalled) = channel();
    let (release, released) = channel();
    let output = Arc::new(Mutex::new(Vec::new()));
    let writer = StallingWriter { calls: 0, stalls_at, stalled, released, output: Arc::clone(&output) };
    let sink = Stdout::into_writer(writer, max_records, max_bytes).unwrap();
    StallingSink { sink, has_stalled, release, output }
}

fn lines(output: &Mutex<Vec<u8>>) -> Vec<String> {
    String::from_utf8(output.lock().unwrap().clone()).unwrap().lines().map(str::to_owned).collect()
}

#[tokio::test]
async fn stalled_writer_fills_queue_without_blocking() {
    let StallingSink { mut sink, has_stalled, release, output } = stalling_sink(1, 100, usize::MAX);
    publish(&mut sink, 0..1);
    has_stalled.recv_timeout(TIMEOUT).unwrap();
    publish(&mut sink, 1..100);
    assert_eq!(sink.publish(Ticket(100), &record()), Err(Refusal::Full));
    assert!(has_no_reports(&mut sink).await);
    release.send(()).unwrap();
    deliveries(&mut sink, 100).await;
    publish(&mut sink, 100..101);
    deliveries(&mut sink, 1).await;
    assert_eq!(ordinals(&lines(&output)), (0..101).collect::<Vec<_>>());
}

#[tokio::test]
async fn reset_withdraws_unwritten_lines_and_reports_each_once() {
    // The first write holds one line. The second holds the first chunk of the remaining lines.
    for stalls_at in [1, 2] {
        let StallingSink { mut sink, has_stalled, release, output } = stalling_sink(stalls_at, 5000, usize::MAX);
        publish(&mut sink, 0..1);
        let mut settled = if stalls_at == 1 { Vec::new() } else { deliveries(&mut sink, 1).await };
        publish(&mut sink, 1..5000);
        has_stalled.recv_timeout(TIMEOUT).unwrap();
        {
            let mut reset = pin!(sink.reset());
            let first = std::future::poll_fn(|context| Poll::Ready(reset.as_mut().poll(context))).await;
            assert_eq!(first, Poll::Pending, "the reset did not wait for the write in progress");
        }
        assert_eq!(sink.publish(Ticket(5000), &record()), Err(Refusal::Full), "accepted during a reset");
        release.send(()).unwrap();
        tokio::time::timeout(TIMEOUT, sink.reset()).await.unwrap().unwrap();
        publish(&mut sink, 9000..9001);
        let missing = 5001 - settled.len();
        settled.extend(deliveries(&mut sink, missing).await);

        let tickets: BTreeSet<_> = settled.iter().map(|delivery| delivery.ticket).collect();
        assert_eq!(tickets.len(), 5001, "a record was reported twice");
        let (delivered, withdrawn): (Vec<_>, Vec<_>) = settled.iter().partition(|delivery| delivery.outcome.is_ok());
        let class = |delivery: &&Delivery| delivery.outcome.as_ref().unwrap_err().class;
        assert!(withdrawn.iter().all(|delivery| class(delivery) == Class::Withdrawn));
        assert!(withdrawn.len() > 4000, "{}", withdrawn.len());
        let mut delivered: Vec<_> = delivered.iter().map(|delivery| delivery.ticket.0).collect();
        delivered.sort_unstable();
        assert_eq!(ordinals(&lines(&output)), delivered, "written lines differ from acknowledged records");
    }
}

#[tokio::test]
async fn oversized_line_is_written_alone() {
    let huge = Record { value: Some(Bytes::from(vec![b'x'; 1 << 20])), ..record() };
    let StallingSink { mut sink, has_stalled, release, output } = stalling_sink(1, 10, 1000);
    sink.publish(Ticket(0), &huge).unwrap();
    has_stalled.recv_timeout(TIMEOUT).unwrap();
    assert_eq!(sink.publish(Ticket(1), &record()), Err(Refusal::Full), "accepted while a huge line was pending");
    release.send(()).unwrap();
    deliveries(&mut sink, 1).await;
    assert_eq!(lines(&output).len(), 1);

    let StallingSink { mut sink, has_stalled, release, output } = stalling_sink(1, 10, 1000);
    publish(&mut sink, 0..1);
    has_stalled.recv_timeout(TIMEOUT).unwrap();
    assert_eq!(sink.publish(Ticket(1), &huge), Err(Refusal::Full), "accepted a huge line into a non-empty queue");
    release.send(()).unwrap();
    deliveries(&mut sink, 1).await;
    sink.publish(Ticket(1), &huge).unwrap();
    deliveries(&mut sink, 1).await;
    assert_eq!(lines(&output).len(), 2);
}

#[tokio::test]
async fn close_waits_for_pending_lines_until_timeout() {
    let StallingSink { mut sink, has_stalled, release, output } = stalling_sink(1, 100, usize::MAX);
    publish(&mut sink, 0..1);
    has_stalled.recv_timeout(TIMEOUT).unwrap();
    publish(&mut sink, 1..9);
    assert_eq!(sink.close(Duration::from_millis(10)).await, [], "a stalled line was reported");
    release.send(()).unwrap();

    let StallingSink { mut sink, has_stalled, release, .. } = stalling_sink(1, 100, usize::MAX);
    publish(&mut sink, 0..1);
    has_stalled.recv_timeout(TIMEOUT).unwrap();
    publish(&mut sink, 1..9);
    release.send(()).unwrap();
    assert_eq!(sink.close(TIMEOUT).await.len(), 9);
    assert!(ordinals(&lines(&output)).len() <= 1, "a line was written after its sink was dropped");
}

/// A writer that accepts a few bytes at a time and sometimes fails with a transient error.
struct FlakyWriter {
    calls: usize,
    output: Arc<Mutex<Vec<u8>>>,
}

impl Write for FlakyWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.calls += 1;
        match self.calls % 7 {
            0 => Err(ErrorKind::Interrupted.into()),
            3 => Err(ErrorKind::WouldBlock.into()),
            _ => {
                let some = &bytes[..bytes.len().min(50)];
                self.output.lock().unwrap().extend_from_slice(some);
                Ok(some.len())
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.calls += 1;
        if self.calls.is_multiple_of(2) { Err(ErrorKind::Interrupted.into()) } else { Ok(()) }
    }
}

#[tokio::test]
async fn partial_and_interrupted_writes_keep_lines_intact() {
    let output = Arc::new(Mutex::new(Vec::new()));
    let mut sink = Stdout::into_writer(FlakyWriter { calls: 0, output: Arc::clone(&output) }, 100, 1 << 20).unwrap();
    publish(&mut sink, 0..20);
    assert!(deliveries(&mut sink, 20).await.iter().all(|delivery| delivery.outcome.is_ok()));
    let text = String::from_utf8(output.lock().unwrap().clone()).unwrap();
    let lines: Vec<_> = text.lines().map(str::to_owned).collect();
    assert_eq!(ordinals(&lines), (0..20).collect::<Vec<_>>());
}

/// A full disk.
struct Full;

impl Write for Full {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        Err(ErrorKind::StorageFull.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn other_write_errors_close_sink_with_cause() {
    let mut sink = Stdout::into_writer(Full, 100, 1 << 20).unwrap();
    publish(&mut sink, 0..1);
    let failure = deliveries(&mut sink, 1).await.remove(0).outcome.unwrap_err();
    assert_eq!(failure.class, Class::Configuration);
    assert!(failure.problem.to_string().contains("no storage space"), "{failure}");
}
