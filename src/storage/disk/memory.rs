//! The buffers for direct IO, one per disk thread.
//!
//! A device needs one request per physically contiguous range of memory, and ordinary memory is contiguous only within
//! a 4 KiB page. So all buffers share one huge page, if the system provides one.

use super::threads::PIECE_BYTES_MAX;
use memmap2::MmapMut;
use parking_lot::{Mutex, MutexGuard};
use std::cell::RefCell;
use std::io;

/// A huge page where pages have 4 KiB. Elsewhere the parts are aligned as well.
const HUGE_PAGE_BYTES: usize = 2 << 20;

/// The parts that no thread has. They are never unmapped, but used again.
static FREE: Mutex<Vec<&'static mut [u8]>> = Mutex::new(Vec::new());

thread_local!(static OURS: RefCell<Part> = const { RefCell::new(Part(None)) });

/// What a thread has, until it ends.
struct Part(Option<&'static mut [u8]>);

impl Drop for Part {
    fn drop(&mut self) {
        free().extend(self.0.take());
    }
}

fn free() -> MutexGuard<'static, Vec<&'static mut [u8]>> {
    FREE.lock()
}

/// Makes sure of memory for as many threads. To be called before the process refuses huge pages.
pub(super) fn reserve(threads: usize) -> io::Result<()> {
    let mut free = free();
    while free.len() < threads {
        free.extend(map()?.chunks_exact_mut(PIECE_BYTES_MAX));
    }
    Ok(())
}

/// Lends this thread its memory: [`PIECE_BYTES_MAX`] bytes, aligned to that.
pub(super) fn with<T>(work: impl FnOnce(&mut [u8]) -> io::Result<T>) -> io::Result<T> {
    OURS.with_borrow_mut(|Part(part)| {
        if part.is_none() {
            reserve(1)?;
            *part = free().pop();
        }
        work(part.as_mut().ok_or(io::ErrorKind::OutOfMemory)?)
    })
}

/// One page, or as much of ordinary ones.
fn map() -> io::Result<&'static mut [u8]> {
    // A huge page begins somewhere within the first half; the rest is never touched.
    let map = MmapMut::map_anon(2 * HUGE_PAGE_BYTES)?;
    #[cfg(target_os = "linux")]
    let _ = map.advise(memmap2::Advice::HugePage); // not known here: slower, not wrong
    let begin = map.as_ptr().align_offset(HUGE_PAGE_BYTES);
    let page = &mut Box::leak(Box::new(map))[begin..begin + HUGE_PAGE_BYTES];
    page.fill(0); // now, while the system may still give a huge one
    Ok(page)
}
