//! Switches a forked [child](super::child) to the user that its command runs as.
//!
//! A command that runs as another user does not need a dedicated cgroup. Its orphans become children of the supervisor
//! like all other orphans, and root can kill them. If root cannot read an orphan's environment, the supervisor
//! identifies the job by the orphan's user, or kills the orphan as a stray.

use nix::{
    sys::prctl,
    unistd::{Gid, Uid, setgroups},
};

use super::super::sys::user::OsUser;

/// The version and size of the kernel's capability sets (`capset`).
const CAPABILITY_VERSION: u32 = 0x2008_0522;

/// Drops every privilege that the user does not have. The order matters: each step needs privileges that the next step
/// removes. An error identifies the step that failed.
pub fn switch_to(account: &OsUser) -> Result<(), (&'static str, nix::Error)> {
    let groups: Vec<Gid> = account.groups.iter().copied().map(Gid::from_raw).collect();
    let uid = Uid::from_raw(account.uid);
    let gid = Gid::from_raw(account.gid);
    setgroups(&groups).map_err(|error| ("setgroups", error))?;
    nix::unistd::setresgid(gid, gid, gid).map_err(|error| ("setresgid", error))?;
    nix::unistd::setresuid(uid, uid, uid).map_err(|error| ("setresuid", error))?;
    drop_capabilities().map_err(|error| ("capset", error))?;
    prctl::set_no_new_privs().map_err(|error| ("PR_SET_NO_NEW_PRIVS", error))?;
    // Until `execve`, this process holds a copy of the supervisor's memory.
    prctl::set_dumpable(false).map_err(|error| ("PR_SET_DUMPABLE", error))
}

/// A supervisor that has capabilities without being root would otherwise pass them on.
fn drop_capabilities() -> nix::Result<()> {
    let header = [CAPABILITY_VERSION, 0];
    let none = [0_u32; 6];
    // SAFETY: the call reads a header of 8 bytes and two sets of 12 bytes.
    let set = unsafe { libc::syscall(libc::SYS_capset, header.as_ptr(), none.as_ptr()) };
    nix::errno::Errno::result(set).map(drop)
}
