//! Progress bars for long commands. They appear only if standard error is a terminal.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle, WeakProgressBar};

/// Work that ends sooner shows no bar, so that a quick command does not flicker.
const DELAY: Duration = Duration::from_millis(500);

thread_local! {
    static IS_HIDDEN: Cell<bool> = const { Cell::new(false) };
    static LATEST: RefCell<Option<WeakProgressBar>> = const { RefCell::new(None) };
}

/// Keeps work in the background from drawing over the relay's log.
pub(crate) fn hide_on_this_thread() {
    IS_HIDDEN.set(true);
}

/// Runs `print` with the latest bar taken off the terminal, so that a message does not end up on the bar's line.
pub(crate) fn suspend(print: impl FnOnce()) {
    match LATEST.with_borrow(|latest| latest.as_ref().and_then(WeakProgressBar::upgrade)) {
        Some(bar) => bar.suspend(print),
        None => print(),
    }
}

/// Starts a bar, or a counter if the total is unknown. It disappears when it is dropped.
pub(crate) fn start(action: &'static str, total: Option<u64>) -> ProgressBar {
    match total {
        Some(total) => show(ProgressBar::new(total), action, "{msg} {wide_bar} {human_pos}/{human_len} ({eta} left)"),
        None => show(ProgressBar::new_spinner(), action, "{spinner} {msg}: {human_pos} ({elapsed})"),
    }
}

/// Starts a spinner for work that has nothing to count.
pub(crate) fn wait(action: &'static str) -> ProgressBar {
    show(ProgressBar::new_spinner(), action, "{spinner} {msg} ({elapsed})")
}

fn show(bar: ProgressBar, action: &'static str, template: &str) -> ProgressBar {
    let is_visible = !bar.is_hidden() && !IS_HIDDEN.get();
    bar.set_draw_target(ProgressDrawTarget::hidden());
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = bar.with_style(style).with_message(action).with_finish(ProgressFinish::AndClear);
    if is_visible {
        LATEST.set(Some(bar.downgrade()));
        let weak = bar.downgrade();
        // Without the thread, the work only goes on without a bar.
        let _ = std::thread::Builder::new().spawn(move || reveal_later(&weak));
    }
    bar
}

fn reveal_later(bar: &WeakProgressBar) {
    std::thread::sleep(DELAY);
    if let Some(bar) = bar.upgrade() {
        bar.set_draw_target(ProgressDrawTarget::stderr());
        bar.enable_steady_tick(Duration::from_millis(200));
    }
}
