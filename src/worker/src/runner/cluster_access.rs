//! What a command needs to call raftq: the program, the CA and a credential (docs/reference/job-environment.md, Calling
//! raftq).

use std::{
    collections::BTreeMap,
    fs::{self, File, Permissions},
    io::{self, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, symlink},
    path::{Path, PathBuf},
};

use raftq_common::{small_file, token::SigningKey};
use raftq_types::{access::job_credential::JobLease, runner::PROGRAM_DIRECTORY};

use super::{environment::search_path, supervisor_client::SupervisorOptions};

const PROGRAM: &str = "raftq";
const CERTIFICATE_START: &str = "-----BEGIN CERTIFICATE-----";
const CERTIFICATE_END: &str = "-----END CERTIFICATE-----";

/// A directory whose only file is this process's `raftq`. The program's real directory is not used, because it could
/// shadow other programs, and the program can have another name.
pub struct ProgramDirectory {
    path: String,
    /// This process's `PATH`.
    host_path: String,
    is_on_host_path: bool,
}

impl ProgramDirectory {
    pub fn create(root: &Path, options: &SupervisorOptions) -> io::Result<Self> {
        let program = options.program.canonicalize()?;
        let directory = root.join(PROGRAM_DIRECTORY);
        let path = directory.to_str().filter(|path| !path.contains(':'));
        let path = path.ok_or_else(|| io::Error::other("PATH cannot name the scratch directory"))?.to_owned();
        fs::create_dir(&directory)?;
        fs::set_permissions(&directory, Permissions::from_mode(0o755))?;

        let entry = directory.join(PROGRAM);
        let is_reachable = !options.users.always_switches_user() || is_open_to_all(&program, 0o001);
        if is_reachable {
            symlink(&program, &entry)?;
        } else if fs::metadata(&program)?.mode() & 0o001 == 0 || fs::hard_link(&program, &entry).is_err() {
            fs::copy(&program, &entry)?;
            fs::set_permissions(&entry, Permissions::from_mode(0o755))?;
        }

        let host_path = search_path();
        let found = std::env::split_paths(&host_path).find_map(|entry| entry.join(PROGRAM).canonicalize().ok());
        Ok(Self { path, is_on_host_path: is_reachable && found == Some(program), host_path })
    }

    /// Makes the command find this `raftq`. A `PATH` that the job supplies is searched first.
    pub fn add_to(&self, variables: &mut BTreeMap<String, String>) {
        let Some(path) = variables.get_mut("PATH") else { return };
        if *path != self.host_path {
            *path = format!("{path}:{}", self.path);
        } else if !self.is_on_host_path {
            *path = format!("{}:{path}", self.path);
        }
    }
}

pub fn write_credential(file: &Path, key: &SigningKey, lease: JobLease) -> io::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(file)?;
    file.write_all(key.sign(&lease.to_string()).reveal().as_bytes())
}

/// Copies the CA for a command of another user, unless that user can read the original, which follows rotations. Returns
/// the file to use.
pub fn share_ca(ca: &Path, copy: PathBuf) -> io::Result<PathBuf> {
    if is_open_to_all(ca, 0o004) {
        return Ok(ca.to_owned());
    }
    // A command that does not call raftq must start even if the file is being replaced.
    let Ok(text) = small_file::read_to_string(ca) else { return Ok(ca.to_owned()) };
    fs::write(&copy, certificates_in(&text))?;
    Ok(copy)
}

/// A private PEM file can also contain a key.
fn certificates_in(pem: &str) -> String {
    let bodies = pem.split(CERTIFICATE_START).skip(1).filter_map(|rest| rest.split_once(CERTIFICATE_END));
    bodies.flat_map(|(body, _)| [CERTIFICATE_START, body, CERTIFICATE_END, "\n"]).collect()
}

/// Returns whether every user can reach the file, and has this permission bit on it.
fn is_open_to_all(file: &Path, permission: u32) -> bool {
    let allows = |path: &Path, bit: u32| fs::metadata(path).is_ok_and(|found| found.mode() & bit != 0);
    let can_reach = |path: &Path| path.ancestors().skip(1).all(|directory| allows(directory, 0o001));
    allows(file, permission) && can_reach(file) && file.canonicalize().is_ok_and(|target| can_reach(&target))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_ca_of_private_file_copies_only_certificates() {
        let directory = tempfile::tempdir().unwrap();
        let ca = directory.path().join("ca.pem");
        let certificate = format!("{CERTIFICATE_START}\nAAAA\n{CERTIFICATE_END}\n");
        let key = "-----BEGIN PRIVATE KEY-----\nBBBB\n-----END PRIVATE KEY-----\n";
        fs::write(&ca, format!("{key}{certificate}{key}{certificate}")).unwrap();
        fs::set_permissions(&ca, Permissions::from_mode(0o600)).unwrap();

        let shared = share_ca(&ca, directory.path().join("copy")).unwrap();

        assert_eq!(fs::read_to_string(shared).unwrap(), certificate.repeat(2));
    }

    #[test]
    fn add_to_path_precedes_host_path_and_follows_job_path() {
        for (is_on_host_path, path, expected) in
            [(false, "/bin", "/own:/bin"), (true, "/bin", "/bin"), (true, "/job", "/job:/own")]
        {
            let directory = ProgramDirectory { path: "/own".into(), host_path: "/bin".into(), is_on_host_path };
            let mut variables = BTreeMap::from([("PATH".to_owned(), path.to_owned())]);

            directory.add_to(&mut variables);

            assert_eq!(variables["PATH"], expected);
        }
    }
}
