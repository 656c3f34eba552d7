//! Links the RocksDB library that the scripts have chosen for the current profile, so that a release binary never contains
//! the library that is meant for debug builds. In a clone where no script has run, librocksdb-sys compiles its own copy.

use std::{env, io, path::Path, process::Command};

/// Relative to this crate, in whose directory Cargo runs a build script.
const BUILD_ROCKSDB: &str = "../../scripts/build-rocksdb";

fn main() {
    let (variable, option) = match env::var("PROFILE").as_deref() {
        Ok("release") => ("RAFTQ_ROCKSDB_RELEASE", Some("--release")),
        _ => ("RAFTQ_ROCKSDB_DEBUG", None),
    };
    println!("cargo::rerun-if-env-changed={variable}");
    let Ok(directory) = env::var(variable) else { return };
    println!("cargo::rustc-link-search=native={directory}");

    // The scripts compile the library while Cargo compiles the crates, and wait for it before they link.
    let library = Path::new(&directory).join("librocksdb.a");
    if library.is_file() || env::var_os("RAFTQ_ROCKSDB_PENDING").is_some() {
        return;
    }

    // A script builds only the library that it needs, so a plain Cargo command can be the first to use this profile.
    match Command::new(BUILD_ROCKSDB).args(option).stdout(io::stderr()).status() {
        Ok(_) if library.is_file() => {}
        Ok(status) if status.success() => {
            println!("cargo::error=RocksDB has moved from {directory}: run this command again");
        }
        _ => {
            let option = option.unwrap_or_default();
            println!("cargo::error=cannot compile RocksDB: for the cause, run scripts/build-rocksdb {option}");
        }
    }
}
