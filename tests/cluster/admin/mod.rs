//! Membership, backups and deployment.

mod backup;
mod balancer;
mod disk_space;
mod dns;
mod machine;
mod members;
mod recovery;
mod settings;
mod systemd;
