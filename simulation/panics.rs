//! Captures a run's panic message instead of printing it, so that it is reported as a failure with its seed.
//!
//! This applies only to threads that opt in. A second panic is printed if the thread's first has not been collected,
//! because it may abort the process, which would leave no explanation.

use std::cell::{Cell, RefCell};
use std::panic::{self, PanicHookInfo};
use std::sync::Once;

thread_local! {
    static KEEPS: Cell<bool> = const { Cell::new(false) };
    static KEPT: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// From here on panics of this thread are kept.
pub fn keep_here() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| if KEEPS.get() { keep(info) } else { usual(info) }));
    });
    KEEPS.set(true);
}

/// The same until the result is dropped.
pub fn keep_for_now() -> impl Drop {
    struct Kept(bool);
    impl Drop for Kept {
        fn drop(&mut self) {
            KEEPS.set(self.0);
        }
    }
    let before = Kept(KEEPS.get());
    keep_here();
    before
}

/// What the last panic on this thread said, and where; asks once.
pub fn take() -> Option<String> {
    KEPT.take()
}

fn keep(info: &PanicHookInfo<'_>) {
    let said = said(info);
    KEPT.with(|kept| match kept.try_borrow_mut() {
        Ok(mut kept) => match &*kept {
            Some(first) => eprintln!("{}: panicked again: {said}\n  the first time: {first}", thread()),
            None => *kept = Some(said),
        },
        Err(_) => eprintln!("{}: panicked: {said}", thread()),
    });
}

fn said(info: &PanicHookInfo<'_>) -> String {
    let payload = info.payload();
    let message = payload
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| payload.downcast_ref::<&str>().copied())
        .unwrap_or("a panic without a message");
    match info.location() {
        Some(at) => {
            // The simulator's build compiles a copy of `src/`, with the same lines.
            let file = at.file().rsplit_once("/out/probed/").map_or(at.file(), |(_, file)| file);
            format!("{message} ({file}:{})", at.line())
        }
        None => message.to_owned(),
    }
}

fn thread() -> String {
    std::thread::current().name().unwrap_or("unnamed thread").to_owned()
}
