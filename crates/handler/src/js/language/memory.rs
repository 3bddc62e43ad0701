//! An allocator that enforces a module's memory limit, and records whether an allocation failed.
//!
//! The thrown value does not reliably show that memory ran out. The engine may be unable to
//! allocate an error and throws `null` instead, which a handler can throw too.

#![allow(
    unsafe_code,
    reason = "the engine's allocator trait is unsafe; all pointers come from `RustAllocator`"
)]

use rquickjs::allocator::{Allocator, RustAllocator};
use std::cell::Cell;
use std::rc::Rc;

/// The memory usage and limit of an engine.
pub(crate) struct Memory {
    limit: usize,
    used: Cell<usize>,
    was_refused: Cell<bool>,
}

impl Memory {
    /// Creates a budget of `limit` bytes.
    pub(crate) fn new(limit: usize) -> Rc<Memory> {
        Rc::new(Memory { limit, used: Cell::new(0), was_refused: Cell::new(false) })
    }

    /// The allocator to create the engine with.
    pub(crate) fn allocator(self: &Rc<Memory>) -> Bounded {
        Bounded(self.clone())
    }

    /// Whether an allocation has failed since [`Memory::forget`].
    pub(crate) fn was_refused(&self) -> bool {
        self.was_refused.get()
    }

    /// Clears the failure flag, at the start of a command.
    pub(crate) fn forget(&self) {
        self.was_refused.set(false);
    }

    /// Calls `allocate` if `size` more bytes fit within the limit.
    fn take(&self, size: usize, allocate: impl FnOnce() -> *mut u8) -> *mut u8 {
        let given = if size <= self.limit.saturating_sub(self.used.get()) {
            allocate()
        } else {
            std::ptr::null_mut()
        };
        if given.is_null() {
            self.was_refused.set(true);
        }
        given
    }

    fn add(&self, given: *mut u8) -> *mut u8 {
        if !given.is_null() {
            // SAFETY: `RustAllocator` has just returned this pointer.
            self.used.set(self.used.get() + unsafe { RustAllocator::usable_size(given) });
        }
        given
    }
}

/// An allocator that enforces a [`Memory`] limit.
pub(crate) struct Bounded(Rc<Memory>);

// SAFETY: all memory comes from `RustAllocator`, which upholds the trait's contract. This wrapper
// only counts bytes, and returns null as the trait allows.
unsafe impl Allocator for Bounded {
    fn alloc(&mut self, size: usize) -> *mut u8 {
        self.0.add(self.0.take(size, || RustAllocator.alloc(size)))
    }

    fn calloc(&mut self, count: usize, size: usize) -> *mut u8 {
        self.0.add(self.0.take(count.saturating_mul(size), || RustAllocator.calloc(count, size)))
    }

    unsafe fn dealloc(&mut self, memory: *mut u8) {
        // SAFETY: the caller guarantees that `memory` is from this allocator, and so from
        // `RustAllocator`.
        unsafe {
            self.0.used.set(self.0.used.get() - RustAllocator::usable_size(memory));
            RustAllocator.dealloc(memory);
        }
    }

    unsafe fn realloc(&mut self, memory: *mut u8, size: usize) -> *mut u8 {
        // SAFETY: as above.
        let before = unsafe { RustAllocator::usable_size(memory) };
        // SAFETY: as above.
        let given = self
            .0
            .take(size.saturating_sub(before), || unsafe { RustAllocator.realloc(memory, size) });
        if !given.is_null() {
            self.0.used.set(self.0.used.get() - before);
        }
        self.0.add(given)
    }

    unsafe fn usable_size(memory: *mut u8) -> usize {
        // SAFETY: as above.
        unsafe { RustAllocator::usable_size(memory) }
    }
}
