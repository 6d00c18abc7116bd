//! Limits glibc's allocator to one arena for all threads.
//!
//! By default glibc gives each new thread its own arena, up to eight per CPU, and one arena cannot reuse memory freed
//! in another. Each failed record creates a new Kafka client with new threads. Over time, every arena would grow to the
//! peak usage of the busiest thread, and memory use would depend on the number of CPUs instead of `[limits]`.
//!
//! walpost keeps glibc's allocator, which librdkafka shares. With `LD_PRELOAD`, jemalloc 5.3 and mimalloc 2.0 saved 2% and
//! 7% of the CPU time for a backlog of 500,000 events, which is within the noise, and needed about 40% more memory.

/// Sets the arena limit to one, unless the operator has set `MALLOC_ARENA_MAX`. Call it before starting a second
/// thread.
#[allow(unsafe_code, reason = "calls a C function")]
pub fn share_one_arena() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        // SAFETY: `mallopt` takes two integers and changes the setting under the allocator's own lock.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, 1) };
    }
}
