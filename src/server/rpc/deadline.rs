//! Enforces the client's deadline from the `grpc-timeout` header.
//!
//! The transport also reads that header, but it fails a call as `CANCELLED` without details, and never interrupts a
//! response that has begun. This module therefore ends calls itself, as the protocol's [`Expiry`] specifies.

use std::future::{poll_fn, Future};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, Sleep};
use tonic::Status;

pub const HEADER: &str = "grpc-timeout";
/// Most digits that the number of a timeout may have.
const DIGITS_MAX: usize = 8;

/// How a protocol ends a call at its deadline.
#[derive(Clone, Copy)]
pub struct Expiry {
    /// How long before the deadline. With a margin, the client sees `status` and not its own timeout.
    pub margin: Duration,
    pub status: fn() -> Status,
}

/// The deadline of one call.
pub(super) struct Deadline {
    timer: Pin<Box<Sleep>>,
    at: Instant,
    status: fn() -> Status,
}

impl Deadline {
    /// From the value of [`HEADER`], and when the request was received. A value that can't be parsed is no deadline, as it is to the transport.
    pub fn new(timeout: &str, received: Instant, expiry: Expiry) -> Option<Deadline> {
        let at = received + parse(timeout)?.saturating_sub(expiry.margin);
        Some(Deadline { timer: Box::pin(tokio::time::sleep_until(at)), at, status: expiry.status })
    }

    /// Ready once the deadline has passed.
    pub(crate) fn poll_expired(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        // The transport's timer may fire first if both are due in the same millisecond.
        match Instant::now() >= self.at {
            true => Poll::Ready((self.status)()),
            false => self.timer.as_mut().poll(context).map(|()| (self.status)()),
        }
    }

    /// Waits for `answer`, unless the deadline passes first.
    pub async fn bound<T>(&mut self, answer: impl Future<Output = T>) -> Result<T, Status> {
        tokio::select! {
            biased;
            answer = answer => Ok(answer),
            expired = poll_fn(|context| self.poll_expired(context)) => Err(expired),
        }
    }
}

fn parse(timeout: &str) -> Option<Duration> {
    let (digits, unit) = timeout.split_at_checked(timeout.len().checked_sub(1)?)?;
    if digits.len() > DIGITS_MAX || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let number = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number * 60 * 60),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_a_number_of_at_most_eight_digits_and_a_unit() {
        let good = [("1H", 3_600_000), ("2M", 120_000), ("3S", 3_000), ("99999999m", 99_999_999), ("5000u", 5)];
        for (text, ms) in good {
            assert_eq!(parse(text), Some(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(parse("7n"), Some(Duration::from_nanos(7)));
        for bad in ["", "S", "5", "5s", "+5S", "-5S", "123456789S", "1.5S", "5 S", "5é"] {
            assert_eq!(parse(bad), None, "{bad:?}");
        }
    }

    #[tokio::test]
    async fn a_call_expires_by_the_margin_before_its_deadline() {
        let is_expired = |timeout, margin| async move {
            let expiry = Expiry { margin: Duration::from_secs(margin), status: || Status::aborted("") };
            let mut deadline = Deadline::new(timeout, Instant::now(), expiry)?;
            Some(poll_fn(|context| Poll::Ready(deadline.poll_expired(context).is_ready())).await)
        };
        assert_eq!(is_expired("1H", 3_600).await, Some(true));
        assert_eq!(is_expired("1H", 3_000).await, Some(false));
        assert_eq!(is_expired("99999999H", 0).await, Some(false), "the longest timeout");
        assert_eq!(is_expired("soon", 0).await, None);
    }
}
