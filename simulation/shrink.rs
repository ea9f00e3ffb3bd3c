//! Finds the faults that a failure needs, by removing halves, then quarters and so on (delta debugging; Zeller and
//! Hildebrandt 2002).

/// A bound in attempts and not in time, so that a seed always shrinks to the same faults.
pub const ATTEMPTS_MAX: u64 = 120;

/// `still_fails` runs the given faults. If the failure recurs, it returns those that began before it.
pub fn minimize<T: Clone>(mut faults: Vec<T>, mut still_fails: impl FnMut(Vec<T>) -> Option<Vec<T>>) -> Vec<T> {
    let (mut size, mut attempts) = (faults.len(), 0);
    while size > 0 {
        let (mut at, before) = (0, faults.len());
        while at < faults.len() && attempts < ATTEMPTS_MAX {
            attempts += 1;
            match still_fails([&faults[..at], faults.get(at + size..).unwrap_or_default()].concat()) {
                Some(fewer) => faults = fewer,
                None => at += size,
            }
        }
        // Removing one fault may have made an earlier one needless.
        size = if size == 1 && faults.len() < before { 1 } else { size.div_ceil(2).min(size - 1) };
    }
    faults
}
