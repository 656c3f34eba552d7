//! Decides which users of this machine can use a port.
//!
//! The decision covers every connection that starts on this machine, whichever of its addresses the client dials.
//! Connections from other machines are not affected.

use std::{ffi::CString, fmt, net::SocketAddr, str::FromStr, sync::Arc};

use nix::unistd::{Gid, Group, Uid, User, geteuid, getgrouplist};
use tokio::{net::TcpStream, sync::Semaphore};

pub use super::socket_owner::OwnerError;
use super::socket_owner::{self, ConnectionOwner};

/// Limits the threads that wait for the user database, which can be on a slow server.
static DATABASE_LOOKUPS: Semaphore = Semaphore::const_new(4);

/// The local users that a port admits, in addition to this process's user and root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LocalUsers {
    Owner,
    /// The members of the group with this name or number, according to the user database.
    Group(Arc<str>),
    Everyone,
}

/// Why a local connection is not admitted.
#[derive(Debug, thiserror::Error)]
pub enum LocalRejection {
    #[error("the user with ID {0} is not admitted")]
    OtherUser(Uid),
    #[error("cannot identify the user: {0}")]
    Unidentified(#[from] OwnerError),
}

/// Why a setting cannot be enforced on this machine.
#[derive(Debug, thiserror::Error)]
pub enum LocalUsersError {
    #[error("group '{0}' does not exist; create the group, or correct local_users")]
    UnknownGroup(Arc<str>),
    #[error(
        "{0}. Allow netlink sockets and map the node's user, or accept all local users with --local-users everyone"
    )]
    Unsupported(#[from] OwnerError),
}

impl LocalUsers {
    /// Checks that [`Self::admit`] can work for the socket that listens at `listener`. This can block.
    pub fn check_support(&self, listener: SocketAddr) -> Result<(), LocalUsersError> {
        match self {
            Self::Everyone => Ok(()),
            Self::Group(name) if group_id(name).is_none() => Err(LocalUsersError::UnknownGroup(Arc::clone(name))),
            Self::Owner | Self::Group(_) => Ok(socket_owner::check_support(listener)?),
        }
    }

    /// Checks the client of a connection. Call this right after accepting, because a closed socket has no owner.
    pub async fn admit(&self, accepted: &TcpStream) -> Result<(), LocalRejection> {
        if *self == Self::Everyone {
            return Ok(());
        }
        let ConnectionOwner::User(uid) = socket_owner::connection_owner(accepted)? else { return Ok(()) };
        match self {
            _ if uid.is_root() || uid == geteuid() => Ok(()),
            Self::Group(name) if is_member(uid, Arc::clone(name)).await => Ok(()),
            _ => Err(LocalRejection::OtherUser(uid)),
        }
    }
}

impl FromStr for LocalUsers {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match (text, text.strip_prefix("group:")) {
            ("owner", _) => Ok(Self::Owner),
            ("everyone", _) => Ok(Self::Everyone),
            (_, Some(name)) if !name.is_empty() => Ok(Self::Group(name.into())),
            _ => Err(()),
        }
    }
}

impl fmt::Display for LocalUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Owner => f.write_str("owner"),
            Self::Group(name) => write!(f, "group:{name}"),
            Self::Everyone => f.write_str("everyone"),
        }
    }
}

/// Nothing is cached, so a change of the group applies to the next connection. A failed lookup denies access.
async fn is_member(uid: Uid, group: Arc<str>) -> bool {
    let Ok(permit) = DATABASE_LOOKUPS.acquire().await else { return false };
    let lookup = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let user = User::from_uid(uid).ok()??;
        let groups = getgrouplist(&CString::new(user.name).ok()?, user.gid).ok()?;
        Some(groups.contains(&group_id(&group)?))
    });
    matches!(lookup.await, Ok(Some(true)))
}

fn group_id(name: &str) -> Option<Gid> {
    let named = Group::from_name(name).ok().flatten().map(|group| group.gid);
    named.or_else(|| name.parse().ok().map(Gid::from_raw))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_accepts_only_documented_forms() {
        for text in ["owner", "everyone", "group:lab", "group:1000"] {
            assert_eq!(text.parse::<LocalUsers>().expect(text).to_string(), text);
        }
        for text in ["", "lab", "group:", "Owner"] {
            assert_eq!(text.parse::<LocalUsers>(), Err(()), "{text}");
        }
    }

    #[tokio::test]
    async fn membership_is_found_by_name_or_number() {
        for (group, expected) in [("root", true), ("0", true), ("4000000", false), ("no-such-group", false)] {
            assert_eq!(is_member(Uid::from_raw(0), group.into()).await, expected, "{group}");
        }
    }
}
