//! Handles the signals that stop the relay, and SIGUSR1, which toggles debug logging.
//!
//! The first SIGTERM or SIGINT drains in-flight records, and a second one exits immediately. SIGHUP only ever starts a
//! drain, because a closing terminal often sends it twice. It stays ignored if the parent process ignored it (`nohup`).

use std::cell::Cell;
use std::fs;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::exit::Exit;
use crate::telemetry::log;

thread_local! {
    /// When the process must have ended.
    static DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Starts the deadline at the request to stop. It leaves a second after the drain for closing the connections.
pub(crate) async fn start_deadline(mut stop: Stop, drain_timeout: Duration) {
    DEADLINE.set(None);
    stop.asked().await;
    DEADLINE.set(Some(Instant::now() + drain_timeout + Duration::from_secs(1)));
}

/// Shortens the timeout of one step of a stop, so that all steps together meet the deadline.
pub(crate) fn within_deadline(timeout: Duration) -> Duration {
    DEADLINE.get().map_or(timeout, |deadline| timeout.min(deadline - Instant::now()))
}

/// A handle that reports whether a stop was requested. Clones share the same state.
#[derive(Debug, Clone)]
pub(crate) struct Stop(watch::Receiver<bool>);

impl Stop {
    /// Installs the signal handlers. Must be called within a `LocalSet`.
    ///
    /// # Errors
    /// Fails if a handler cannot be installed.
    pub(crate) fn listen() -> std::io::Result<Self> {
        Self::listen_with(watch::Sender::new(false))
    }

    /// Like [`listen`](Self::listen). Sending `true` also requests a stop.
    pub(crate) fn listen_with(sender: watch::Sender<bool>) -> std::io::Result<Self> {
        let receiver = sender.subscribe();
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut hangup = if ignores_hangups() { None } else { Some(signal(SignalKind::hangup())?) };
        let mut toggle = signal(SignalKind::user_defined1())?;
        tokio::task::spawn_local(async move {
            loop {
                let name = tokio::select! {
                    _ = terminate.recv() => "SIGTERM",
                    _ = interrupt.recv() => "SIGINT",
                    _ = toggle.recv() => {
                        log::toggle_debug();
                        continue;
                    }
                    () = next_hangup(&mut hangup) => {
                        if !sender.send_replace(true) {
                            tracing::info!(
                                code = "stopping",
                                "SIGHUP: draining in-flight records; send SIGTERM or SIGINT to exit immediately"
                            );
                        }
                        continue;
                    }
                };
                if sender.send_replace(true) {
                    tracing::warn!(
                        code = "stop_forced",
                        "{name} while stopping: exiting immediately; records after the checkpoint will be sent again"
                    );
                    // Kafka clients may still be running.
                    Exit::ForcedStop.end();
                }
                tracing::info!(
                    code = "stopping",
                    "{name}: draining in-flight records; send it again to exit immediately"
                );
            }
        });
        Ok(Self(receiver))
    }

    /// Returns whether a stop was requested.
    #[must_use]
    pub(crate) fn is_asked(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until a stop is requested.
    pub(crate) async fn asked(&mut self) {
        // The signal task never ends, so this cannot fail. If it did, waiting forever would still be correct.
        if self.0.wait_for(|is_asked| *is_asked).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Awaits `work`, but does not poll it again once a stop is requested. The request itself does not wake the task.
pub(crate) async fn until_stop(stop: Option<&Stop>, work: impl Future<Output = ()>) {
    let mut work = pin!(work);
    poll_fn(|context| if stop.is_some_and(Stop::is_asked) { Poll::Ready(()) } else { work.as_mut().poll(context) })
        .await;
}

async fn next_hangup(hangup: &mut Option<Signal>) {
    match hangup {
        Some(hangup) => {
            hangup.recv().await;
        }
        None => std::future::pending().await,
    }
}

/// Returns whether the process inherited an ignored SIGHUP (`proc_pid_status(5)`), which a handler would override.
fn ignores_hangups() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stop_shortens_all_later_timeouts() {
        let minute = Duration::from_secs(60);
        assert_eq!(within_deadline(minute), minute);
        let sender = watch::Sender::new(true);
        start_deadline(Stop(sender.subscribe()), Duration::from_secs(8)).await;
        assert!(within_deadline(minute) <= Duration::from_secs(9));
    }
}
