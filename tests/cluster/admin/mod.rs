//! Membership, backups and deployment.

mod backup;
mod balancer;
mod disk_space;
mod dns;
mod full_disk;
mod machine;
mod members;
mod recovery;
mod restore_fence;
mod settings;
mod systemd;
