//! `raftq certs`: creates and shows a cluster's certificates (docs/operations/certificates.md). The command contacts no
//! node.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use raftq_common::{
    clock::Clock,
    tls::{
        CertificateInfo, ClusterCas, Credentials, PortFiles, TlsError,
        cert_dir::{self, RenewalScope},
    },
};
use serde_json::{Value, json};

use crate::{
    error::{CliError, CliResult, ExitKind},
    output::Console,
    parse::units,
};

#[derive(Debug, clap::Args)]
pub struct CertsArgs {
    #[command(subcommand)]
    command: CertsCommand,
}

#[derive(Debug, Subcommand)]
enum CertsCommand {
    /// Create the cluster's two CAs, for the peer port and the client port
    #[command(after_help = "Examples:\n  raftq certs init ca --name prod")]
    Init {
        /// Directory to write the CAs to
        #[arg(value_parser = units::parse_path())]
        directory: PathBuf,
        /// Cluster name to include in the certificates
        #[arg(long, value_name = "NAME", default_value = "raftq")]
        name: String,
        /// Restrict the client-port CA to this domain, so that browsers can trust the CA without trusting it for other
        /// sites [default: unrestricted]
        #[arg(long, value_name = "DOMAIN")]
        only_for: Option<String>,
    },
    /// Create the certificates for one node
    #[command(after_help = "Examples:\n  \
                            raftq certs node 1 --ca ca --host n1.example.org --host 10.0.0.1 --out node1")]
    Node {
        /// Node ID
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: u64,
        /// Directory that contains the CAs
        #[arg(long, value_name = "DIR", value_parser = units::parse_path())]
        ca: PathBuf,
        /// Hostname or IP address that clients use to connect to the node. Repeatable [default: localhost and the
        /// loopback addresses]
        #[arg(long, value_name = "HOST", value_delimiter = ',')]
        host: Vec<String>,
        /// Directory to write the certificates to
        #[arg(long, value_name = "DIR", value_parser = units::parse_path())]
        out: PathBuf,
    },
    /// Renew certificates that expire within 90 days
    #[command(after_help = "Examples:\n  \
                            raftq certs renew --ca ca node1 node2 node3\n  \
                            raftq certs renew --ca ca --host 10.0.0.33 node3")]
    Renew {
        /// Directory that contains the CAs
        #[arg(long, value_name = "DIR", value_parser = units::parse_path())]
        ca: PathBuf,
        /// Certificate directories of the nodes
        #[arg(required = true, value_name = "DIR", value_parser = units::parse_path())]
        nodes: Vec<PathBuf>,
        /// Renew all certificates, regardless of their expiration dates
        #[arg(long)]
        all: bool,
        /// Hostname or IP address that replaces the certificate's current hosts. Repeatable [default: the current
        /// hosts]
        #[arg(long, value_name = "HOST", value_delimiter = ',', conflicts_with = "all")]
        host: Vec<String>,
    },
    /// Show the subjects, expiration dates and validity of certificates
    #[command(after_help = "Examples:\n  raftq certs show node1")]
    Show {
        /// Directory that contains a node's certificates or the CAs
        #[arg(value_parser = units::parse_path())]
        directory: PathBuf,
    },
}

impl From<TlsError> for CliError {
    fn from(error: TlsError) -> Self {
        CliError::usage(error.to_string())
    }
}

pub fn run(output: Console, args: CertsArgs) -> CliResult {
    let now = Clock::system().wall_ms() / 1000;
    match args.command {
        CertsCommand::Init { directory, name, only_for } => {
            let authorities = ClusterCas::generate(&name, only_for.as_deref(), now)?;
            cert_dir::write_authorities(&directory, &authorities)?;
            output.note(&format!(
                "anyone with the keys in {} can join the cluster: don't copy them to the nodes",
                directory.display()
            ));
            Ok(ExitKind::Ok)
        }
        CertsCommand::Node { id, ca, host, out } => {
            let authorities = cert_dir::read_authorities(&ca)?;
            cert_dir::write_node(&out, &authorities.sign_node(id, &host, now)?, &authorities)?;
            Ok(ExitKind::Ok)
        }
        CertsCommand::Renew { ca, nodes, all, host } => {
            if !host.is_empty() && nodes.len() > 1 {
                return Err(CliError::usage("--host applies to a single node; specify only that node's directory"));
            }

            let scope = if all {
                RenewalScope::All
            } else if host.is_empty() {
                RenewalScope::ExpiringSoon
            } else {
                RenewalScope::WithHosts(&host)
            };
            renew(output, &ca, &nodes, scope, now)
        }
        CertsCommand::Show { directory } => show(output, &directory, now),
    }
}

fn renew(output: Console, ca: &Path, nodes: &[PathBuf], scope: RenewalScope<'_>, now: u64) -> CliResult {
    let authorities = cert_dir::read_authorities(ca)?;
    for node in nodes {
        let renewed = cert_dir::renew_node(node, &authorities, scope, now)?;
        for path in &renewed {
            output.line(&path.display().to_string())?;
        }
        if renewed.is_empty() {
            output.note(&format!(
                "the certificates in {} are valid for more than 90 days and were kept; --all replaces them anyway",
                node.display()
            ));
        }
    }
    Ok(ExitKind::Ok)
}

const FILES: [&str; 4] = ["peer.pem", "api.pem", "peer-ca.pem", "api-ca.pem"];
const FIELDS: [&str; 5] = ["file", "for", "signed_by", "ends_at", "days_left"];

fn show(output: Console, directory: &Path, now: u64) -> CliResult {
    let found = FILES.iter().filter(|name| directory.join(name).exists());
    let found: Result<Vec<Value>, TlsError> =
        found.map(|name| Ok(row(name, &cert_dir::read_certificate(&directory.join(name))?, now))).collect();
    let found = found?;
    if found.is_empty() {
        return Err(CliError::usage(format!(
            "no certificates found in {}: expected one of {}",
            directory.display(),
            FILES.join(", ")
        )));
    }

    // A directory of CAs has no certificate that a node could use.
    let ports = ["peer", "api"].map(|port| PortFiles::in_directory(directory, port));
    let used = ports.iter().filter(|files| files.certificate.exists());
    let problems: Vec<String> =
        used.filter_map(|files| Credentials::load(files, now).err()).map(|error| error.to_string()).collect();

    output.listing(&FIELDS, &json!({ "certificates": found, "problems": problems }), "certificates")?;
    problems.iter().for_each(|problem| output.note(problem));
    Ok(ExitKind::ok_if(problems.is_empty()))
}

fn row(file: &str, certificate: &CertificateInfo, now: u64) -> Value {
    let names =
        if certificate.names.is_empty() { vec![certificate.subject.clone()] } else { certificate.names.clone() };
    json!({
        "file": file,
        "for": names,
        "signed_by": certificate.issuer,
        "ends_at": certificate.ends * 1000,
        "days_left": certificate.ends.saturating_sub(now) / 86_400,
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::Cli;

    #[test]
    fn node_ids_start_at_1() {
        for (id, is_id) in [("0", false), ("1", true)] {
            let parsed = Cli::try_parse_from(["raftq", "certs", "node", id, "--ca", "ca", "--out", "node"]);
            assert_eq!(parsed.is_ok(), is_id, "{id}");
        }
    }
}
