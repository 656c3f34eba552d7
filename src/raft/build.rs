//! Links the RocksDB library that `scripts/build-rocksdb` provides for the current profile, so that a release binary never
//! contains the library that is meant for debug builds. Without that script, librocksdb-sys compiles its own copy.

use std::{env, path::Path};

fn main() {
    let (variable, command) = match env::var("PROFILE").as_deref() {
        Ok("release") => ("RAFTQ_ROCKSDB_RELEASE", "scripts/build-rocksdb --release"),
        _ => ("RAFTQ_ROCKSDB_DEBUG", "scripts/build-rocksdb"),
    };
    println!("cargo::rerun-if-env-changed={variable}");
    let Ok(directory) = env::var(variable) else { return };
    // The library itself can still be missing, because the scripts compile it while Cargo compiles the crates.
    if Path::new(&directory).is_dir() {
        println!("cargo::rustc-link-search=native={directory}");
    } else {
        println!("cargo::error=cannot find RocksDB in {directory}: run {command}");
    }
}
