//! Limits concurrent downloads to what the link carries in a second or two. If more shared it, all would time out together.

use super::locked;
use parking_lot::Mutex;
use std::future::Future;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

const WIDTH_MIN: usize = 2;
const WIDTH_FIRST: usize = 8;
const WIDTH_MAX: usize = 64;
const QUICK: Duration = Duration::from_secs(1);
const SLOW: Duration = Duration::from_secs(2);

pub(super) struct Window {
    places: Semaphore,
    width: Mutex<usize>,
}

impl Default for Window {
    fn default() -> Window {
        Window { places: Semaphore::new(WIDTH_FIRST), width: Mutex::new(WIDTH_FIRST) }
    }
}

impl Window {
    /// Runs a download in its turn.
    pub async fn run<T, E>(&self, download: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let place = self.places.acquire().await.expect("it is never closed");
        let (began, result) = (Instant::now(), download.await);
        let (mut width, is_full) = (locked(&self.width), self.places.available_permits() == 0);
        if began.elapsed() > SLOW && *width > WIDTH_MIN {
            *width -= 1;
            place.forget();
        } else if began.elapsed() < QUICK && is_full && result.is_ok() && *width < WIDTH_MAX {
            *width += 1;
            self.places.add_permits(1);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// The longest of 200 downloads, and the time for all. Each takes `ms` for the number that share the link.
    async fn times(ms: fn(u64) -> u64) -> (Duration, Duration) {
        let (window, running, began) = (Window::default(), Cell::new(0), Instant::now());
        let download = async || {
            let time = Duration::from_millis(ms(running.replace(running.get() + 1) + 1));
            tokio::time::sleep(time).await;
            running.set(running.get() - 1);
            Ok::<_, ()>(time)
        };
        let times = futures::future::join_all((0..200).map(|_| window.run(download()))).await;
        (times.into_iter().flatten().max().unwrap(), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_narrow_link_gets_few_downloads_and_a_long_one_many() {
        assert!(times(|sharing| 500 * sharing).await.0 <= Duration::from_secs(5));
        assert!(times(|_| 100).await.1 < Duration::from_secs(1));
    }
}
