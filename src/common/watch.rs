//! A deterministic replacement for the parts of tokio's watch channel that this crate uses.
//!
//! Tokio's channel wakes receivers in a random order that cannot be seeded, so simulated runs would not be
//! reproducible.

use parking_lot::{RwLock, RwLockReadGuard};
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::Arc;
use tokio::sync::Notify;

/// The sender is gone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Closed;

#[derive(Debug)]
struct Shared<T> {
    value: RwLock<T>,
    /// How often the value changed.
    version: AtomicU64,
    closed: AtomicBool,
    changed: Notify,
}

impl<T> Shared<T> {
    fn read(&self) -> RwLockReadGuard<'_, T> {
        self.value.read()
    }

    async fn changed_since(&self, seen: &mut u64) -> Result<(), Closed> {
        loop {
            let changed = self.changed.notified();
            let closed = self.closed.load(Ordering::Acquire); // first, or the last value would go unseen
            let version = self.version.load(Ordering::Acquire);
            if std::mem::replace(seen, version) != version {
                return Ok(());
            }
            if closed {
                return Err(Closed);
            }
            changed.await;
        }
    }

    fn receiver(self: &Arc<Self>, seen: u64) -> Receiver<T> {
        Receiver { shared: self.clone(), seen }
    }
}

/// Changes the value. The only one of its channel.
#[derive(Debug)]
pub struct Sender<T> {
    shared: Arc<Shared<T>>,
}

/// Sees the value, and waits for its next change.
#[derive(Debug)]
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

/// The value, held while it is looked at.
#[derive(Debug)]
pub struct Ref<'a, T>(RwLockReadGuard<'a, T>);

impl<T> Deref for Ref<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// A channel that holds `value`, which its receiver has seen.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

impl<T> Sender<T> {
    /// A channel that holds `value`, without a receiver yet.
    pub fn new(value: T) -> Sender<T> {
        let shared = Shared {
            value: RwLock::new(value),
            version: AtomicU64::new(0),
            closed: AtomicBool::new(false),
            changed: Notify::new(),
        };
        Sender { shared: Arc::new(shared) }
    }

    /// A receiver that has seen the present value.
    pub fn subscribe(&self) -> Receiver<T> {
        self.shared.receiver(self.shared.version.load(Ordering::Acquire))
    }

    /// Looks at the value.
    pub fn borrow(&self) -> Ref<'_, T> {
        Ref(self.shared.read())
    }

    /// Replaces the value and wakes who waits.
    pub fn send_replace(&self, value: T) -> T {
        let mut value = value;
        self.send_modify(|held| std::mem::swap(held, &mut value));
        value
    }

    /// Changes the value and wakes who waits.
    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            modify(value);
            true
        });
    }

    /// Wakes who waits if `modify` says that it changed the value.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let mut value = self.shared.value.write();
        if !modify(&mut value) {
            return false;
        }
        self.shared.version.fetch_add(1, Ordering::Release);
        drop(value);
        self.shared.changed.notify_waiters();
        true
    }
}

impl<T: Default> Default for Sender<T> {
    fn default() -> Sender<T> {
        Sender::new(T::default())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.shared.closed.store(true, Ordering::Release);
        self.shared.changed.notify_waiters();
    }
}

impl<T> Receiver<T> {
    /// Looks at the value.
    pub fn borrow(&self) -> Ref<'_, T> {
        Ref(self.shared.read())
    }

    /// Looks at the value, which counts as seen then.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        let value = self.shared.read();
        self.seen = self.shared.version.load(Ordering::Acquire);
        Ref(value)
    }

    /// The present value counts as seen.
    pub fn mark_unchanged(&mut self) {
        self.seen = self.shared.version.load(Ordering::Acquire);
    }

    /// Waits until there is a value that was not seen; it counts as seen then.
    ///
    /// # Errors
    /// If there is none and the sender is gone.
    pub async fn changed(&mut self) -> Result<(), Closed> {
        self.shared.changed_since(&mut self.seen).await
    }

    /// Waits until the value, which counts as seen then, is as wanted.
    ///
    /// # Errors
    /// If it is not and the sender is gone.
    pub async fn wait_for(&mut self, mut wanted: impl FnMut(&T) -> bool) -> Result<Ref<'_, T>, Closed> {
        loop {
            {
                let value = self.shared.read();
                self.seen = self.shared.version.load(Ordering::Acquire);
                if wanted(&value) {
                    return Ok(Ref(value));
                }
            }
            self.shared.changed_since(&mut self.seen).await?;
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Receiver<T> {
        self.shared.receiver(self.seen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_change_is_seen_once_by_each_whether_it_came_before_the_wait_or_after() {
        let (sender, mut early) = channel(1);
        assert!(early.changed().now_or_never().is_none(), "the first value counts as seen");
        let mut late = early.clone();
        let mut waits = Box::pin(late.changed());
        assert!(waits.as_mut().now_or_never().is_none());
        assert_eq!(sender.send_replace(2), 1);
        assert_eq!(waits.now_or_never(), Some(Ok(())));
        assert_eq!(early.changed().now_or_never(), Some(Ok(())));
        assert!(early.changed().now_or_never().is_none() && late.changed().now_or_never().is_none());
        assert!(!sender.send_if_modified(|_| false));
        assert!(early.changed().now_or_never().is_none(), "nothing changed");
        assert!(sender.send_if_modified(|_| true));
    }

    #[test]
    fn what_is_waited_for_may_be_there_already_and_never_comes_from_one_who_is_gone() {
        let (sender, mut receiver) = channel(1);
        assert_eq!(receiver.wait_for(|value| *value == 1).now_or_never().and_then(Result::ok).as_deref(), Some(&1));
        assert!(receiver.wait_for(|value| *value == 3).now_or_never().is_none());
        sender.send_modify(|value| *value += 1);
        drop(sender);
        assert_eq!(receiver.changed().now_or_never(), Some(Ok(())), "the last value is still to be seen");
        assert_eq!(receiver.changed().now_or_never(), Some(Err(Closed)));
        assert!(receiver.wait_for(|value| *value == 3).now_or_never().is_some_and(|waited| waited.is_err()));
        assert_eq!(*receiver.borrow_and_update(), 2);
    }

    #[test]
    fn a_value_counts_as_seen_after_each_look_but_a_plain_borrow() {
        type Look = fn(&Sender<u32>, &mut Receiver<u32>);
        let looks: [(Look, bool); 6] = [
            (|_, receiver| drop(receiver.borrow()), false),
            (|_, receiver| *receiver = receiver.clone(), false),
            (|_, receiver| drop(receiver.borrow_and_update()), true),
            (|_, receiver| receiver.mark_unchanged(), true),
            (|_, receiver| drop(receiver.wait_for(|_| true).now_or_never()), true),
            (|sender, receiver| *receiver = sender.subscribe(), true),
        ];
        for (number, (look, is_seen)) in looks.into_iter().enumerate() {
            let (sender, mut receiver) = channel(1);
            sender.send_replace(2);
            look(&sender, &mut receiver);
            assert_eq!(receiver.changed().now_or_never().is_none(), is_seen, "look {number}");
        }
    }

    #[test]
    fn all_who_wait_are_woken_by_a_change_and_by_the_senders_end() {
        for changes in [true, false] {
            let (sender, receiver) = channel(1);
            let mut receivers = [receiver.clone(), receiver];
            // Such a set polls only what was woken.
            let mut waiting = futures::stream::FuturesUnordered::from_iter(receivers.iter_mut().map(Receiver::changed));
            let mut next = || futures::StreamExt::next(&mut waiting).now_or_never().flatten();
            assert_eq!([next(), next()], [None; 2]);
            let _kept = changes.then_some(sender).inspect(|sender| sender.send_modify(|value| *value = 2));
            assert_eq!([next(), next()], [Some(if changes { Ok(()) } else { Err(Closed) }); 2]);
        }
    }
}
