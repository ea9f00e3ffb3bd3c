//! Measures the memory that a run has allocated and not freed. It counts per thread, since each run has its own.
//!
//! Nothing else reveals an unbounded queue, because a simulated minute is too short to exhaust memory. The count
//! includes the simulated disks, and never affects a run's behaviour.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    static HELD: Cell<i64> = const { Cell::new(0) };
    static MOST: Cell<i64> = const { Cell::new(0) };
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
}

/// The system's allocator, counting.
pub struct Counting;

fn count(bytes: i64) {
    // At the end of a thread there may be no place to count in any more.
    let _ = HELD.try_with(|held| {
        let now = held.get() + bytes;
        held.set(now);
        let _ = ALLOCATIONS.try_with(|count| count.set(count.get() + u64::from(bytes > 0)));
        let _ = MOST.try_with(|most| most.set(most.get().max(now)));
    });
}

// SAFETY: every call is passed on as it came; counting allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as i64);
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as i64);
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, held: *mut u8, layout: Layout) {
        count(-(layout.size() as i64));
        unsafe { System.dealloc(held, layout) }
    }

    unsafe fn realloc(&self, held: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size as i64 - layout.size() as i64);
        unsafe { System.realloc(held, layout, size) }
    }
}

/// The bytes that this thread holds now.
pub fn held() -> i64 {
    HELD.get()
}

/// How often this thread has asked for memory.
pub fn allocations() -> u64 {
    ALLOCATIONS.get()
}

/// The most bytes that this thread ever held at once; zero where another allocator is at work.
pub fn most() -> u64 {
    MOST.get().max(0) as u64
}
