//! Has all threads allocate from one arena.
//!
//! glibc gives a new thread an arena of its own, up to eight for each processor, and what is freed in one is of no use to the others. Each failed
//! record makes a new Kafka client, with new threads. So in time every arena would keep as much as the greediest thread ever needed, and memory would
//! follow the number of processors instead of `[limits]`.

/// To be called before there is a second thread. An operator's `MALLOC_ARENA_MAX` stands.
#[allow(unsafe_code, reason = "a call into C")]
pub fn share_one_arena() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        // SAFETY: it takes two numbers, and sets one under the allocator's own lock.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, 1) };
    }
}
