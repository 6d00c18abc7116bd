//! Passes each call to the sink in an enum. The released `AnySink` cannot gain a variant, so there are two such enums.

use walpost_core::diagnostics::failure::{Class, Failure};
#[cfg(feature = "kafka")]
pub(crate) use walpost_kafka::Transactional;

/// An uninhabited placeholder for builds without Kafka.
#[cfg(not(feature = "kafka"))]
#[derive(Debug)]
pub(crate) enum Transactional {}

pub(super) fn no_transactions() -> Failure {
    let reason = "[config_conflict] this sink cannot store a checkpoint; choose another checkpoint.store";
    Failure::new(Class::Configuration, reason)
}

pub(super) fn dlq_not_supported() -> Failure {
    let reason = "[dlq_not_supported] this sink cannot store dead letters; choose another dead_letter.store";
    Failure::new(Class::Configuration, reason)
}

/// Matches the variants that both enums have, and those that are listed.
macro_rules! each {
    ($self:ident, [$($more:ident)?], $sink:ident => $call:expr) => {
        match $self {
            #[cfg(feature = "kafka")]
            Self::Kafka($sink) => $call,
            #[cfg(feature = "kafka")]
            Self::Transactional($sink) => $call,
            Self::Stdout($sink) => $call,
            Self::Null($sink) => $call,
            $(Self::$more($sink) => $call,)?
        }
    };
}

/// Matches the transactional Kafka sink.
macro_rules! in_transactions {
    ($self:ident, $sink:ident => $call:expr, else $other:expr) => {
        match $self {
            #[cfg(feature = "kafka")]
            Self::Transactional($sink) => $call,
            _ => $other,
        }
    };
}

/// Implements the sink traits and the methods for transactions.
macro_rules! dispatch {
    ($visibility:vis $enum:ident, [$($more:ident)?]) => {
        #[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only the Kafka sink has transactions"))]
        const _: () = {
            use walpost_core::diagnostics::failure::Failure;
            use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId};
            use walpost_core::port::{Delivery, Refusal, Sink, Ticket, TransactionalSink, Window};
            use walpost_core::position::Checkpoint;
            use walpost_core::record::Record;
            use $crate::backends::sink::dispatch::{Transactional, dlq_not_supported, each, in_transactions, no_transactions};
            use $crate::exit::Exit;

            impl $enum {
                /// Returns the exit code for a permanent failure of this sink.
                #[must_use]
                $visibility fn exit(&self) -> Exit {
                    match self {
                        Self::Stdout(_) => Exit::OutputClosed,
                        Self::Null(_) => Exit::Unexpected,
                        #[allow(unreachable_patterns, reason = "a build without Kafka may have no other variant")]
                        _ => Exit::SinkRefused,
                    }
                }

                pub(crate) fn transactions(&self) -> Option<&Transactional> {
                    in_transactions!(self, sink => Some(sink), else None)
                }

                /// Returns whether the sink commits the checkpoint together with the records.
                #[must_use]
                $visibility fn is_transactional(&self) -> bool {
                    self.transactions().is_some()
                }

                /// Initializes transactions, which fences the previous producer. Only the holder of the slot may call this.
                ///
                /// # Errors
                /// Fails if the broker is unreachable or rejects the request.
                $visibility async fn open_transactions(&mut self) -> Result<(), Failure> {
                    in_transactions!(self, sink => sink.open().await, else Ok(()))
                }

                /// Returns whether a newer producer has fenced this one.
                #[must_use]
                $visibility fn is_fenced(&self) -> bool {
                    in_transactions!(self, sink => sink.is_fenced(), else false)
                }

                /// Commits a session's first checkpoint under the next epoch, and returns it as written.
                ///
                /// # Errors
                /// Fails like [`TransactionalSink::commit`].
                $visibility async fn claim(
                    &mut self,
                    stored: Option<&Checkpoint>,
                    offered: &Checkpoint,
                ) -> Result<Checkpoint, Failure> {
                    let claimed = offered.claimed(stored);
                    self.commit(&claimed).await.map(|()| claimed)
                }
            }

            impl TransactionalSink for $enum {
                async fn commit(&mut self, checkpoint: &Checkpoint) -> Result<(), Failure> {
                    in_transactions!(self, sink => sink.commit(checkpoint).await, else Err(no_transactions()))
                }

                fn needs_reopening(&self) -> bool {
                    in_transactions!(self, sink => sink.needs_reopening(), else false)
                }

                fn write_dead_letter(&mut self, entry: &DeadLetter) -> Result<bool, Refusal> {
                    in_transactions!(self, sink => sink.write_dead_letter(entry), else Err(dlq_not_supported().into()))
                }

                fn conclude(&mut self, id: DeadLetterId, conclusion: &Conclusion) -> Result<(), Refusal> {
                    in_transactions!(self, sink => sink.conclude(id, conclusion), else Err(dlq_not_supported().into()))
                }
            }

            impl Sink for $enum {
                #[inline]
                fn publish(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
                    each!(self, [$($more)?], sink => sink.publish(ticket, record))
                }

                async fn next_deliveries(&mut self, into: &mut Vec<Delivery>) {
                    each!(self, [$($more)?], sink => sink.next_deliveries(into).await);
                }

                fn window(&self) -> Window {
                    each!(self, [$($more)?], sink => sink.window())
                }

                fn hurry(&mut self) {
                    each!(self, [$($more)?], sink => sink.hurry());
                }

                fn begin_drain(&mut self) {
                    each!(self, [$($more)?], sink => sink.begin_drain());
                }

                fn fatal_error(&self) -> Option<Failure> {
                    each!(self, [$($more)?], sink => sink.fatal_error())
                }

                fn outage(&self) -> Option<&str> {
                    each!(self, [$($more)?], sink => sink.outage())
                }

                async fn reset(&mut self) -> Result<(), Failure> {
                    each!(self, [$($more)?], sink => sink.reset().await)
                }
            }
        };
    };
}

pub(super) use {dispatch, each, in_transactions};
