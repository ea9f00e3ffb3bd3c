//! Rate-limits log lines about clients, which tend to repeat a failing request.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const MINUTE: Duration = Duration::from_secs(60);
const NAMED_MAX: usize = 64;

/// The clients that were named within the last minute.
#[derive(Default)]
pub struct OnceAMinute(Mutex<BTreeMap<String, Instant>>);

impl OnceAMinute {
    /// Whether a client may be named now. If so, it counts as named.
    pub fn is_due(&self, client: &str) -> bool {
        let (mut named, now) = (self.0.lock(), Instant::now());
        named.retain(|_, at| now < *at + MINUTE);
        named.len() < NAMED_MAX && !named.contains_key(client) && named.insert(client.to_owned(), now).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sixty_four_clients_are_named_in_a_minute_and_each_again_in_the_next() {
        let limit = OnceAMinute::default();
        let named = || (0..100).filter(|host| limit.is_due(&host.to_string())).count();
        assert_eq!([named(), named()], [64, 0]);
        limit.0.lock().values_mut().for_each(|at| *at -= MINUTE);
        assert_eq!(named(), 64);
    }
}
