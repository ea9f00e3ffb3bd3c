//! Waits for a condition on the state, or for a deadline stored in it.

use super::error::MachineError;
use super::handle::Machine;
use super::StateMachine;
use balsa_common::ids::{Offset, TimestampMs};
use std::time::Duration;

/// After a command that left its deadline standing: the log's time lags this clock, or the call failed.
const AGAIN_AFTER: Duration = Duration::from_millis(500);
/// The time of day may be set meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(1);

impl<M: StateMachine> Machine<M> {
    /// Waits until `look` finds something in the state, and returns that.
    ///
    /// It looks at this copy now, and after each batch of commands. So it may miss a state that lasts only a moment: keep
    /// what must be seen in the state, until a command removes it.
    ///
    /// # Errors
    /// If the copy has stopped. It waits through a dispute, and while the cluster can't be reached.
    pub async fn wait_for<T>(&self, mut look: impl FnMut(&M) -> Option<T>) -> Result<T, MachineError> {
        loop {
            let (found, seen) = self.look_undisputed(&mut look).await?;
            if let Some(found) = found.flatten() {
                return Ok(found);
            }
            self.shared.changed_since(seen).await?;
        }
    }

    /// Calls a command when its time has come, also if no other command arrives. It ends only when the copy stops.
    ///
    /// `next` gives the earliest deadline in a state, and the command for it. Run this in every copy. The command may then be
    /// applied several times, or early if a clock is ahead: `apply` must compare the deadline with [`At::time`](super::At::time).
    /// Each copy uses its own clock, so the command is late if the clocks of all copies are slow.
    pub async fn fire_deadlines(&self, next: impl Fn(&M) -> Option<(TimestampMs, M::Command)>) -> MachineError {
        let (world, mut fired) = (&self.shared.world, None);
        loop {
            let (found, seen) = match self.look_undisputed(&next).await {
                Ok((found, seen)) => (found.flatten(), seen),
                Err(stopped) => return stopped,
            };
            let now = world.time_of_day();
            let pause = match found {
                None => SLEEP_MAX,
                Some((due, _)) if due > now => Duration::from_millis(due.0 - now.0).min(SLEEP_MAX),
                Some((due, command)) => {
                    // Several things may have one deadline, each with a command of its own.
                    let this = Some((due, serde_json::to_vec(&command).ok()));
                    if fired.take() == this {
                        world.sleep(AGAIN_AFTER).await;
                    } else {
                        let _ = self.call(command).await; // the state says whether it worked
                        fired = this;
                    }
                    continue;
                }
            };
            tokio::select! {
                biased;
                _ = self.shared.changed_since(seen) => {}
                () = world.sleep(pause) => {}
            }
        }
    }

    /// What `look` gives, unless the machine is disputed; and the first offset that the state does not have.
    async fn look_undisputed<T>(&self, look: impl FnOnce(&M) -> T) -> Result<(Option<T>, Offset), MachineError> {
        let applier = self.shared.applier.lock().await;
        self.shared.check_runs()?;
        Ok((applier.books.checkpoints.disputed().is_none().then(|| look(&applier.state)), applier.next))
    }
}
