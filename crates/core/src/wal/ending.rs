//! Decides why a stream has ended.
//!
//! The session sees only that it was stopped, or that its source was lost. The relay's watchers and the sink often know
//! more, and several of them can report at once. The first of these that applies is the reason:
//!
//! 1. The brokers have fenced the producer, so another instance may be publishing.
//! 2. A record was rejected. That says more than the sink's own failure, because it names the record.
//! 3. The sink has failed for good.
//! 4. The producer only needs a new epoch.
//! 5. A watcher has refused to go on.
//! 6. A watcher has asked for a new stream, and neither a stop request nor a loss has come in between.
//! 7. The server cannot decode a transaction.
//! 8. A watcher has found that the relay must not keep the stream.
//! 9. The session's own cause.

use super::session::Cause;
use crate::diagnostics::failure::Failure;
use crate::problem::finding::Finding;

/// What a watcher reports when it ends a stream. `C` describes a conflict with `synchronous_standby_names`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Interruption<C> {
    /// The session settles its pending records, and the relay then opens another stream.
    Reconnect(Reconnect),
    /// The relay closes the stream at once. That can also happen while the session is stopping.
    Lost(Loss<C>),
    /// The session settles its pending records, and the relay then exits.
    Refuse(Finding),
}

/// Why the relay needs another stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reconnect {
    /// The next session needs the other protocol, other unlisted tables, or other pauses.
    StreamChanged,
    /// The relay has passed the attachment of a partition that only a new stream includes.
    PartitionAttached,
}

/// Why the relay must close its stream at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Loss<C> {
    /// The server has chosen it as a synchronous standby.
    Synchronous(C),
    /// Its walsender no longer has the slot.
    Released,
    /// No check has succeeded for so long that the server may have released the slot.
    Silent,
}

/// What the sink says when a session has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SinkState {
    /// Whether the brokers have fenced its producer.
    pub is_fenced: bool,
    /// Whether it needs a new epoch, after a session that has made progress.
    pub needs_new_epoch: bool,
    /// The failure that it cannot recover from.
    pub failure: Option<Failure>,
}

/// Everything that is known when a session has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ending<C> {
    /// What the session saw.
    pub cause: Cause,
    /// What the watchers have reported.
    pub interruptions: Vec<Interruption<C>>,
    /// What the sink says.
    pub sink: SinkState,
    /// Whether the process was asked to stop.
    pub is_stop_asked: bool,
    /// Whether the server has ended the stream at a transaction that it cannot decode.
    pub is_undecodable: bool,
}

/// Why a stream has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason<C> {
    /// The brokers have fenced the producer.
    Fenced(Failure),
    /// The sink has failed for good.
    Sink(Failure),
    /// The producer needs a new epoch.
    NewEpoch,
    /// Rows would be missing from the stream.
    Refused(Finding),
    /// The relay needs another stream.
    Reconnect(Reconnect),
    /// The server cannot decode a transaction.
    Undecodable,
    /// The server has chosen the relay as a synchronous standby.
    Synchronous(C),
    /// The cause says it all.
    Session(Cause),
}

impl<C> Ending<C> {
    /// Returns the one reason, by the precedence that the module states.
    #[must_use]
    pub fn reason(self) -> Reason<C> {
        let Self { cause, interruptions, sink, is_stop_asked, is_undecodable } = self;
        match (cause, sink.failure) {
            (Cause::Aborted(_, failure), _) if sink.is_fenced => Reason::Fenced(failure),
            (cause @ Cause::Undeliverable(..), _) => Reason::Session(cause),
            (_, Some(failure)) => Reason::Sink(failure),
            (Cause::Aborted(..), None) if sink.needs_new_epoch => Reason::NewEpoch,
            (Cause::Stopped, None) => Reports::of(interruptions).of_stop(is_stop_asked),
            (Cause::SourceLost, None) => Reports::of(interruptions).of_lost_source(is_stop_asked, is_undecodable),
            (cause, None) => Reason::Session(cause),
        }
    }
}

/// The interruptions, by their kind.
struct Reports<C> {
    reconnect: Option<Reconnect>,
    loss: Option<Loss<C>>,
    refusal: Option<Finding>,
}

impl<C> Reports<C> {
    fn of(interruptions: Vec<Interruption<C>>) -> Self {
        let mut reports = Self { reconnect: None, loss: None, refusal: None };
        for interruption in interruptions {
            match interruption {
                Interruption::Reconnect(why) => {
                    reports.reconnect = Some(reports.reconnect.map_or(why, |earlier| earlier.min(why)));
                }
                Interruption::Lost(loss) => reports.loss = Some(loss),
                Interruption::Refuse(finding) => reports.refusal = Some(finding),
            }
        }
        reports
    }

    /// A session that only a watcher has stopped must not end the process.
    fn of_stop(self, is_stop_asked: bool) -> Reason<C> {
        if let Some(finding) = self.refusal {
            return Reason::Refused(finding);
        }
        match (self.reconnect, self.loss) {
            (Some(why), None) if !is_stop_asked => Reason::Reconnect(why),
            (Some(_), Some(loss)) if !is_stop_asked => loss.reason(),
            _ => Reason::Session(Cause::Stopped),
        }
    }

    /// A stream that must change can also close itself, which the session sees as a lost source.
    fn of_lost_source(self, is_stop_asked: bool, is_undecodable: bool) -> Reason<C> {
        match (self.reconnect, self.loss) {
            (Some(why @ Reconnect::StreamChanged), None) if !is_stop_asked => Reason::Reconnect(why),
            _ if is_undecodable => Reason::Undecodable,
            (_, Some(loss)) => loss.reason(),
            (_, None) => Reason::Session(Cause::SourceLost),
        }
    }
}

impl<C> Loss<C> {
    fn reason(self) -> Reason<C> {
        match self {
            Self::Synchronous(conflict) => Reason::Synchronous(conflict),
            Self::Released => Reason::Session(Cause::SourceLost),
            Self::Silent => Reason::Session(Cause::Silent),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Reconnect::{PartitionAttached, StreamChanged};
    use super::*;
    use crate::codes;
    use crate::diagnostics::failure::Class;
    use crate::position::{Identity, Timeline};
    use crate::problem::Problem;
    use crate::protocol::lsn::Lsn;

    const CHANGED: Interruption<()> = Interruption::Reconnect(StreamChanged);
    const ATTACHED: Interruption<()> = Interruption::Reconnect(PartitionAttached);
    const SYNCHRONOUS: Interruption<()> = Interruption::Lost(Loss::Synchronous(()));
    const RELEASED: Interruption<()> = Interruption::Lost(Loss::Released);
    const SILENT: Interruption<()> = Interruption::Lost(Loss::Silent);

    fn ending(cause: Cause, interruptions: Vec<Interruption<()>>) -> Ending<()> {
        Ending { cause, interruptions, sink: SinkState::default(), is_stop_asked: false, is_undecodable: false }
    }

    fn failure(what: &str) -> Failure {
        Failure::new(Class::Sink, Problem::new(codes::DESTINATION_FAILED, what))
    }

    fn finding() -> Finding {
        Finding::error(codes::OUTBOX_NOT_PUBLISHED, "outbox", "it is not published", "publish it")
    }

    #[test]
    fn the_watchers_explain_a_stop_or_a_lost_source() {
        let refusal = || Interruption::Refuse(finding());
        for (cause, interruptions, expected) in [
            (Cause::Stopped, vec![], Reason::Session(Cause::Stopped)),
            (Cause::Stopped, vec![CHANGED, refusal(), SILENT], Reason::Refused(finding())),
            (Cause::Stopped, vec![ATTACHED], Reason::Reconnect(PartitionAttached)),
            (Cause::Stopped, vec![ATTACHED, CHANGED], Reason::Reconnect(StreamChanged)),
            (Cause::Stopped, vec![CHANGED, RELEASED], Reason::Session(Cause::SourceLost)),
            (Cause::Stopped, vec![ATTACHED, SYNCHRONOUS], Reason::Synchronous(())),
            // The session has reached its last position.
            (Cause::Stopped, vec![SILENT], Reason::Session(Cause::Stopped)),
            (Cause::SourceLost, vec![], Reason::Session(Cause::SourceLost)),
            (Cause::SourceLost, vec![CHANGED], Reason::Reconnect(StreamChanged)),
            (Cause::SourceLost, vec![ATTACHED], Reason::Session(Cause::SourceLost)),
            (Cause::SourceLost, vec![refusal()], Reason::Session(Cause::SourceLost)),
            (Cause::SourceLost, vec![CHANGED, SYNCHRONOUS], Reason::Synchronous(())),
            (Cause::SourceLost, vec![SILENT], Reason::Session(Cause::Silent)),
            (Cause::Silent, vec![CHANGED, refusal()], Reason::Session(Cause::Silent)),
        ] {
            let ending = ending(cause, interruptions);
            assert_eq!(ending.clone().reason(), expected, "{ending:?}");
        }
    }

    #[test]
    fn a_stop_request_outranks_a_new_stream_but_no_refusal() {
        for (cause, interruption, expected) in [
            (Cause::Stopped, CHANGED, Reason::Session(Cause::Stopped)),
            (Cause::Stopped, Interruption::Refuse(finding()), Reason::Refused(finding())),
            (Cause::SourceLost, CHANGED, Reason::Session(Cause::SourceLost)),
        ] {
            let ending = Ending { is_stop_asked: true, ..ending(cause, vec![interruption]) };
            assert_eq!(ending.clone().reason(), expected, "{ending:?}");
        }
    }

    #[test]
    fn an_undecodable_transaction_outranks_a_loss_but_no_change_of_protocol() {
        for (interruption, expected) in [(SILENT, Reason::Undecodable), (CHANGED, Reason::Reconnect(StreamChanged))] {
            let ending = Ending { is_undecodable: true, ..ending(Cause::SourceLost, vec![interruption]) };
            assert_eq!(ending.reason(), expected);
        }
    }

    #[test]
    fn the_sink_outranks_the_watchers() {
        let aborted = || Cause::Aborted(None, failure("aborted"));
        let row = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 };
        let rejected = || Cause::Undeliverable(row, failure("rejected"));
        let failed = || SinkState { failure: Some(failure("closed")), ..SinkState::default() };
        let outdated = || SinkState { needs_new_epoch: true, ..SinkState::default() };
        for (cause, sink, expected) in [
            (aborted(), SinkState { is_fenced: true, ..failed() }, Reason::Fenced(failure("aborted"))),
            (rejected(), failed(), Reason::Session(rejected())),
            (aborted(), SinkState { needs_new_epoch: true, ..failed() }, Reason::Sink(failure("closed"))),
            (Cause::Stopped, failed(), Reason::Sink(failure("closed"))),
            (aborted(), outdated(), Reason::NewEpoch),
            (aborted(), SinkState::default(), Reason::Session(aborted())),
            (Cause::Stopped, outdated(), Reason::Reconnect(StreamChanged)),
        ] {
            let ending = Ending { sink, ..ending(cause, vec![CHANGED]) };
            assert_eq!(ending.clone().reason(), expected, "{ending:?}");
        }
    }
}
