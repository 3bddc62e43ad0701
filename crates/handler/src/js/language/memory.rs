//! The memory of a module's engine: bounded, and it remembers whether any was refused.
//!
//! What the engine throws where its memory is used up does not tell so: it may not even have the
//! room to make an error, and throws `null`, which a handler can throw as well. What was refused
//! does tell.

#![allow(
    unsafe_code,
    reason = "the engine takes its memory through a trait that is unsafe to implement; every pointer here is one of `RustAllocator`"
)]

use rquickjs::allocator::{Allocator, RustAllocator};
use std::cell::Cell;
use std::rc::Rc;

/// How much memory an engine has, and whether it asked for more.
pub struct Memory {
    limit: usize,
    used: Cell<usize>,
    was_refused: Cell<bool>,
}

impl Memory {
    /// For an engine that may have so many bytes.
    pub fn new(limit: usize) -> Rc<Memory> {
        Rc::new(Memory { limit, used: Cell::new(0), was_refused: Cell::new(false) })
    }

    /// What the engine is to be made with.
    pub fn allocator(self: &Rc<Memory>) -> Bounded {
        Bounded(self.clone())
    }

    /// Whether the engine was refused memory since [`Memory::forget`].
    pub fn was_refused(&self) -> bool {
        self.was_refused.get()
    }

    /// Another command begins.
    pub fn forget(&self) {
        self.was_refused.set(false);
    }

    /// Gives memory by `allocate` where there is room for so many more bytes.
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
            // SAFETY: it was just given by `RustAllocator`.
            self.used.set(self.used.get() + unsafe { RustAllocator::usable_size(given) });
        }
        given
    }
}

/// Gives an engine its memory.
pub struct Bounded(Rc<Memory>);

// SAFETY: all memory is that of `RustAllocator`, which keeps the rules of the trait; here it is
// only counted, and refused as the trait allows it.
unsafe impl Allocator for Bounded {
    fn alloc(&mut self, size: usize) -> *mut u8 {
        self.0.add(self.0.take(size, || RustAllocator.alloc(size)))
    }

    fn calloc(&mut self, count: usize, size: usize) -> *mut u8 {
        self.0.add(self.0.take(count.saturating_mul(size), || RustAllocator.calloc(count, size)))
    }

    unsafe fn dealloc(&mut self, memory: *mut u8) {
        // SAFETY: the caller's promise, that `memory` is from this allocator, is that of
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
