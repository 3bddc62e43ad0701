//! The sandbox of a handler process: resource limits and a seccomp filter.
//!
//! After [`enter`], the process can only compute and use its existing pipes. It cannot open files
//! or sockets, or start processes, even if a handler exploits a bug in the JavaScript engine.

use super::watchdog::NESTED_MAX;
use quokka_core::CollectTree;
use rustix::process::{Resource, Rlimit, setrlimit};
use seccompiler::{
    SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
    TargetArch,
};
use std::collections::BTreeMap;

/// The address space allowed in addition to JavaScript memory: for the binary, libraries, stacks,
/// allocator arenas and documents in transit.
const ADDRESS_SPACE: u64 = 1 << 30;

/// Limits the address space and disables core dumps.
pub(crate) fn limit_memory(memory_limit: usize) {
    let both = |limit: u64| Rlimit { current: Some(limit), maximum: Some(limit) };
    // These fail if a lower limit is already set, which is fine.
    let _ = setrlimit(Resource::Core, both(0));
    let realms = NESTED_MAX as u64 + 3;
    let _ = setrlimit(Resource::As, both(ADDRESS_SPACE + realms * memory_limit as u64));
}

/// Blocks every system call that is not needed to compute, wait or use open pipes.
///
/// Blocked calls fail with `EPERM` instead of killing the process, because a C library may probe
/// some and fall back.
pub(crate) fn enter() -> Result<(), String> {
    let Ok(architecture) = TargetArch::try_from(std::env::consts::ARCH) else {
        return Err(format!("no system call filter for {}", std::env::consts::ARCH));
    };
    let program = program(architecture).map_err(|error| error.to_string())?;
    seccompiler::apply_filter_all_threads(&program).map_err(|error| error.to_string())
}

fn program(architecture: TargetArch) -> Result<seccompiler::BpfProgram, seccompiler::BackendError> {
    let mut rules = ALLOWED.iter().map(|call| (*call, Vec::new())).collect_tree::<BTreeMap<_, _>>();
    // The process exits by signalling itself, and may not signal any other process.
    let own = u64::from(std::process::id());
    for call in [libc::SYS_kill, libc::SYS_tgkill] {
        let to_itself = SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, own)?;
        rules.insert(call, vec![SeccompRule::new(vec![to_itself])?]);
    }
    // Memory can never become executable.
    for call in [libc::SYS_mmap, libc::SYS_mprotect] {
        let is_data = SeccompCondition::new(
            2,
            SeccompCmpArgLen::Dword,
            SeccompCmpOp::MaskedEq(libc::PROT_EXEC as u64),
            0,
        )?;
        rules.insert(call, vec![SeccompRule::new(vec![is_data])?]);
    }
    SeccompFilter::new(
        rules,
        SeccompAction::Errno(libc::EPERM as u32),
        SeccompAction::Allow,
        architecture,
    )?
    .try_into()
}

/// System calls that are allowed with any arguments. None of them opens anything.
const ALLOWED: &[i64] = &[
    libc::SYS_read,
    libc::SYS_readv,
    libc::SYS_write,
    libc::SYS_writev,
    libc::SYS_close,
    libc::SYS_fstat,
    libc::SYS_lseek,
    libc::SYS_brk,
    libc::SYS_munmap,
    libc::SYS_mremap,
    libc::SYS_madvise,
    libc::SYS_futex,
    libc::SYS_clock_gettime,
    libc::SYS_clock_nanosleep,
    libc::SYS_nanosleep,
    libc::SYS_gettimeofday,
    libc::SYS_sched_yield,
    libc::SYS_sched_getaffinity,
    libc::SYS_getrandom,
    libc::SYS_getpid,
    libc::SYS_getppid,
    libc::SYS_gettid,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_sigaltstack,
    libc::SYS_restart_syscall,
    libc::SYS_membarrier,
    libc::SYS_rseq,
    libc::SYS_set_robust_list,
    libc::SYS_exit,
    libc::SYS_exit_group,
];
