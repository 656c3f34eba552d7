//! The raftq binary. The same binary also runs as the supervisor process that owns a node's commands, so `main` must
//! determine its role before any thread starts.

use std::process::ExitCode;

#[cfg(feature = "server")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Whether scripts/build-rocksdb compiled RocksDB with instructions that require SSE4.2 and PCLMULQDQ.
#[cfg(all(feature = "server", target_arch = "x86_64"))]
const NEEDS_SSE: bool = option_env!("RAFTQ_ROCKSDB_NEEDS_SSE").is_some();

/// RocksDB's static constructors run before `main` and might already execute unsupported instructions. Functions in
/// `.preinit_array` run before those constructors.
#[cfg(all(feature = "server", target_arch = "x86_64"))]
#[used]
#[unsafe(link_section = ".preinit_array")]
static EARLY_CPU_CHECK: extern "C" fn() = check_processor;

#[cfg(all(feature = "server", target_arch = "x86_64"))]
extern "C" fn check_processor() {
    const MESSAGE: &str = "raftq: this program was compiled for processors with SSE4.2 and PCLMULQDQ, and this one lacks them. Give \
                           a virtual machine the type of the host's processor, or compile raftq on this machine: scripts/install\n";
    if NEEDS_SSE && !(is_x86_feature_detected!("sse4.2") && is_x86_feature_detected!("pclmulqdq")) {
        // SAFETY: the message is valid for its length, and neither call needs anything that is set up later.
        unsafe {
            libc::write(libc::STDERR_FILENO, MESSAGE.as_ptr().cast(), MESSAGE.len());
            libc::_exit(2);
        }
    }
}

fn main() -> ExitCode {
    raftq_common::os::signals::reset_inherited();
    #[cfg(feature = "server")]
    raftq_worker::supervisor::run_if_supervisor();
    raftq_cli::run()
}
