//! Starts a simple command without copying the supervisor's address space. A fork would halve the rate of short
//! commands.
//!
//! The child shares the supervisor's memory until `execve`, as after `vfork`, but the supervisor keeps running. The
//! child therefore reads only an [`ExecPlan`] that was prepared for it, and makes only raw system calls: it must not
//! allocate, panic or touch `errno`. It cannot explain a failure either. If any step fails, the child gives up, and the
//! supervisor starts the command again with a forked [child](super::child), which reports the cause or applies a
//! fallback.

use std::{
    ffi::{CString, c_char, c_int, c_long, c_void},
    mem::{ManuallyDrop, MaybeUninit},
    os::{
        fd::{AsRawFd, RawFd},
        unix::ffi::OsStrExt,
    },
    path::Path,
    rc::Rc,
    sync::atomic::{AtomicBool, Ordering},
};

use super::{
    super::{
        protocol::StartRequest,
        sys::inherited_signals::{DEFAULT_ACTION, SET_BYTES},
    },
    child::{ChildPipes, ChildSettings, FIRST_EXTRA_DESCRIPTOR, STARTING_NAME},
};

const STACK_BYTES: usize = 64 * 1024;

/// The memory that a child uses until it calls `execve` or exits. Dropping this value leaks the memory, because a child
/// that is stuck in the kernel can outlive its job. Call [`Self::release`] instead.
pub struct DirectStart(ManuallyDrop<ChildMemory>);

struct ChildMemory {
    plan: Rc<ExecPlan>,
    _stack: Stack,
}

/// The element type gives the stack its alignment.
type Stack = Box<[MaybeUninit<u128>]>;

/// Everything that the child reads.
struct ExecPlan {
    start: StartRequest,
    settings: Rc<ChildSettings>,
    /// The descriptors that become standard input, output and error.
    streams: [RawFd; 3],
    status: RawFd,
    cwd: CString,
    /// Ends with a slash, so that only a directory matches.
    scratch: CString,
    /// The paths at which the program can be, in the order of PATH.
    programs: Vec<CString>,
    /// These point into `start` and `_pwd`.
    argv: Vec<*const c_char>,
    env: Vec<*const c_char>,
    _pwd: Option<CString>,
    gave_up: AtomicBool,
}

impl DirectStart {
    /// Whether the command needs nothing that only a forked child can do.
    pub fn supports(start: &StartRequest) -> bool {
        let has_files = start.stdin_file.is_some() || start.stdout_file.is_some() || start.stderr_file.is_some();
        let is_known_architecture = cfg!(any(target_arch = "x86_64", target_arch = "aarch64"));
        is_known_architecture && start.account.is_none() && start.env_file.is_none() && !has_files
    }

    /// Creates the child, and returns its process ID without waiting for it.
    pub fn spawn(settings: &Rc<ChildSettings>, start: StartRequest, pipes: &ChildPipes) -> nix::Result<(i32, Self)> {
        let plan = Rc::new(ExecPlan::new(settings, start, pipes));
        let mut stack: Stack = Box::new_uninit_slice(STACK_BYTES / size_of::<u128>());
        // The stack grows downward, so the child starts at its end.
        let top = stack.as_mut_ptr_range().end.cast();
        let argument = Rc::as_ptr(&plan).cast_mut().cast();

        // SAFETY: the returned value keeps the stack and the plan alive, and the supervisor does not modify them.
        let pid = unsafe { libc::clone(run_child, top, libc::CLONE_VM | libc::SIGCHLD, argument) };
        Ok((nix::errno::Errno::result(pid)?, Self(ManuallyDrop::new(ChildMemory { plan, _stack: stack }))))
    }

    /// Frees the child's memory. Returns the command if the child gave up.
    ///
    /// # Safety
    /// The child must have called `execve` or exited.
    pub unsafe fn release(self) -> Option<StartRequest> {
        let memory = ManuallyDrop::into_inner(self.0);
        let plan = Rc::into_inner(memory.plan)?;
        plan.gave_up.load(Ordering::Acquire).then_some(plan.start)
    }
}

impl ExecPlan {
    fn new(settings: &Rc<ChildSettings>, start: StartRequest, pipes: &ChildPipes) -> Self {
        // No file has the empty path, so a path with a zero byte makes the child give up.
        let c_path = |path: &Path| CString::new(path.as_os_str().as_bytes()).unwrap_or_default();
        let pwd = start.missing_pwd().and_then(|directory| CString::new(format!("PWD={directory}")).ok());
        let mut env = start.env.pointers();
        if let Some(pwd) = &pwd {
            // The last pointer is the null terminator.
            env.insert(env.len() - 1, pwd.as_ptr());
        }

        Self {
            streams: [settings.dev_null.as_raw_fd(), pipes.stdout.as_raw_fd(), pipes.stderr.as_raw_fd()],
            status: pipes.status.as_raw_fd(),
            cwd: c_path(&start.cwd),
            scratch: c_path(&start.scratch.join("")),
            programs: start.program_candidates().iter().map(|path| c_path(path)).collect(),
            argv: start.argv.pointers(),
            env,
            _pwd: pwd,
            gave_up: AtomicBool::new(false),
            settings: Rc::clone(settings),
            start,
        }
    }
}

extern "C" fn run_child(plan: *mut c_void) -> c_int {
    // SAFETY: `DirectStart` keeps the plan alive until this process calls `execve` or exits.
    let plan = unsafe { &*plan.cast::<ExecPlan>() };
    // SAFETY: this is the child, and the plan owns everything that its pointers refer to.
    unsafe { detach(plan).and_then(|()| execute(plan)) };

    // A successful `execve` does not return.
    plan.gave_up.store(true, Ordering::Release);
    127
}

/// Replaces the state inherited from the supervisor with that of a command, as the forked child does.
unsafe fn detach(plan: &ExecPlan) -> Option<()> {
    let settings = &*plan.settings;
    let no_signals = 0_u64;
    let status = plan.status as usize;
    let first_extra = FIRST_EXTRA_DESCRIPTOR as usize;

    // SAFETY: the calls affect only this process, and only read the memory that they are given.
    unsafe {
        for (target, source) in plan.streams.iter().enumerate() {
            syscall(libc::SYS_dup3, [*source as usize, target, 0, 0])?;
        }

        // The status pipe stays open, because its closing tells the supervisor that it can free the plan.
        if status > first_extra {
            syscall(libc::SYS_close_range, [first_extra, status - 1, 0, 0])?;
        }
        syscall(libc::SYS_close_range, [status + 1, RawFd::MAX as usize, 0, 0])?;

        syscall(libc::SYS_setpgid, [0; 4])?;
        syscall(libc::SYS_setpriority, [libc::PRIO_PROCESS as usize, 0, settings.nice as usize, 0])?;
        syscall(libc::SYS_prlimit64, [0, libc::RLIMIT_NOFILE as usize, (&raw const settings.open_files) as usize, 0])?;
        syscall(libc::SYS_prctl, [libc::PR_SET_NAME as usize, STARTING_NAME.as_ptr() as usize, 0, 0])?;

        for signal in &settings.ignored_signals {
            syscall(libc::SYS_rt_sigaction, [*signal as usize, DEFAULT_ACTION.as_ptr() as usize, 0, SET_BYTES])?;
        }
        syscall(libc::SYS_rt_sigprocmask, [libc::SIG_SETMASK as usize, (&raw const no_signals) as usize, 0, SET_BYTES])
    }
}

/// Returns only on failure. Any of these calls can block indefinitely.
unsafe fn execute(plan: &ExecPlan) -> Option<()> {
    let at_cwd = libc::AT_FDCWD as usize;
    // SAFETY: the strings and both tables are null-terminated.
    unsafe {
        let exists = |path: &CString| syscall(libc::SYS_faccessat, [at_cwd, path.as_ptr() as usize, 0, 0]).is_some();
        syscall(libc::SYS_chdir, [plan.cwd.as_ptr() as usize, 0, 0, 0])?;
        if !exists(&plan.scratch) {
            syscall(libc::SYS_mkdirat, [at_cwd, plan.scratch.as_ptr() as usize, 0o700, 0])?;
        }

        let program = plan.programs.iter().find(|program| exists(program))?;
        syscall(
            libc::SYS_execve,
            [program.as_ptr() as usize, plan.argv.as_ptr() as usize, plan.env.as_ptr() as usize, 0],
        )
    }
}

/// Makes a system call, and returns `None` if it fails. The C library's wrapper would overwrite the supervisor's
/// `errno`.
unsafe fn syscall(number: c_long, [first, second, third, fourth]: [usize; 4]) -> Option<()> {
    let result: isize;
    #[cfg(target_arch = "x86_64")]
    // SAFETY: this is the kernel's calling convention, and the caller vouches for the arguments.
    unsafe {
        std::arch::asm!(
            "syscall",
            inlateout("rax") number as isize => result,
            in("rdi") first, in("rsi") second, in("rdx") third, in("r10") fourth,
            lateout("rcx") _, lateout("r11") _,
            options(nostack),
        );
    }

    #[cfg(target_arch = "aarch64")]
    // SAFETY: this is the kernel's calling convention, and the caller vouches for the arguments.
    unsafe {
        std::arch::asm!(
            "svc 0",
            in("x8") number,
            inlateout("x0") first as isize => result,
            in("x1") second, in("x2") third, in("x3") fourth,
            options(nostack),
        );
    }

    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    {
        _ = (number, first, second, third, fourth);
        result = -1;
    }

    (result >= 0).then_some(())
}
