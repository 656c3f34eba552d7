//! Setups on machines that have their own settings, or whose addresses are not on one flat network.

use crate::harness::{machines::Deployment, skip_unless_root};

const CONFIG: &str = "/etc/raftq/node.toml";
const DROP_IN: &str = "/etc/raftq/node.toml.d/site.toml";
const RUN_JOB: &str = "sudo raftq --timeout 60s submit --cwd / --wait -- true";

/// A setup must keep every line, except that it changes the ID and the members.
const SETTINGS: &str = r#"# Reviewed in March.
id = 77 # Assigned later.
data_dir = "/var/lib/disk/raftq" # The fast disk.
names = ["queue.example.org"]

# shell = "/bin/dash"
[[member]]
id = 77
api = "127.0.0.1:77" # Only a placeholder.
peer = "127.0.0.2:77"

[log]
level = "info,raftq_raft=info"
"#;
const COMPANY_CERTIFICATE: &str = r#"[tls.api]
certificate = "/etc/company/api.pem"
key = "/etc/company/api.key"
ca = "/etc/company/api-ca.pem"
"#;

fn write(site: &Deployment, machine: usize, path: &str, text: &str) {
    site.run(machine, &format!("sudo printf %s '{text}' >written && install -D -m 644 written {path}"));
}

fn assert_settings_survive(site: &Deployment, machine: usize) {
    let config = site.run(machine, &format!("cat {CONFIG}")).stdout;
    let settings = SETTINGS.lines().filter(|line| !line.contains("77") && *line != "[[member]]");
    let comments = SETTINGS.lines().filter_map(|line| Some(&line[line.find('#')?..]));
    for text in settings.chain(comments) {
        assert!(config.contains(text), "{text} is missing:\n{config}");
    }
}

fn assert_data_is_in(site: &Deployment, machine: usize, directory: &str) {
    site.run(machine, &format!("sudo test -d {directory}/log && test ! -e /var/lib/raftq"));
    for unit in ["raftq", "raftq-backup"] {
        site.run(machine, &format!("grep -r {directory} /etc/systemd/system/{unit}.service.d"));
    }
}

#[test]
fn set_up_behind_nat_with_company_certificate_serves_every_client() {
    if skip_unless_root() {
        return;
    }
    let site = Deployment::install(2);
    write(&site, 1, CONFIG, &format!("{SETTINGS}{COMPANY_CERTIFICATE}"));
    write(&site, 2, "/etc/hosts", "10.0.0.1 jobs.example.org queue.example.org\n");
    site.run(1, "sudo raftq certs init ca --name company");
    site.run(
        1,
        "sudo raftq certs node 1 --ca ca --host jobs.example.org --out /etc/company && chown -R raftq /etc/company",
    );

    // No machine has a route to the advertised address.
    let created = site.run(1, "sudo raftq --json cluster init --host 192.0.2.1");
    assert!(created.stderr.contains("cannot reach itself"), "{created:?}");
    assert_settings_survive(&site, 1);
    assert_data_is_in(&site, 1, "/var/lib/disk/raftq");

    site.run(1, "sudo raftq cluster ca >cluster.pem && cp /etc/company/api-ca.pem company.pem");
    site.copy(1, 2, "cluster.pem company.pem");
    for (machine, ca, host) in
        [(2, "company", "jobs.example.org"), (2, "cluster", "queue.example.org"), (1, "cluster", "127.0.0.1")]
    {
        site.run(machine, &format!("sudo curl -fsS --cacert {ca}.pem https://{host}:7401/readyz"));
    }
    let status = site.run(1, "sudo raftq --json cluster status").json();
    assert!(status["tls"]["certificates_end_at"]["api-external"].is_u64(), "{status}");

    let join = created.json()["join_worker"].as_str().unwrap().replace("192.0.2.1", "jobs.example.org");
    write(&site, 2, "/etc/default/raftq", "RAFTQ_WORKER_FLAGS=--misspelled\n");
    site.assert_fails(2, &format!("sudo {join} --timeout 1s"), "has not connected");

    site.run(2, "sudo systemctl stop raftq-worker && rm /etc/default/raftq");
    site.run(2, &format!("sudo {join}"));
    assert!(site.run(1, "sudo raftq workers").stdout.contains("machine2"));
    site.run(1, RUN_JOB);
}

#[test]
fn join_over_ipv6_applies_or_rejects_each_setting() {
    if skip_unless_root() {
        return;
    }
    let site = Deployment::install(3);
    for machine in 1..=3 {
        site.run(machine, &format!("sudo ip address add fd00::{machine}/64 dev eth0 nodad"));
        write(&site, machine, "/etc/hosts", "fd00::1 six.example.org\n");
    }
    let created = site.run(1, "sudo raftq --json cluster init --host six.example.org --api '[::]:7402'").json();
    let [join_node, join_worker] =
        ["join_node", "join_worker"].map(|key| format!("sudo {}", created[key].as_str().unwrap()));
    assert!(join_node.contains(" six.example.org:7402 "));

    write(&site, 2, CONFIG, SETTINGS);
    for (key, value) in [
        ("id", "99"),
        ("data_dir", r#""relative""#),
        ("advertise_api", r#""10.0.0.2:1""#),
        ("tls.api_mode", r#""optional""#),
        ("tls.dir", r#""/etc/other""#),
        ("tls.peer", r#"{ ca = "/etc/other.pem" }"#),
        ("misspelled", "1"),
    ] {
        write(&site, 2, DROP_IN, &format!("{key} = {value}\n"));
        site.assert_fails(2, &join_node, &format!("`{key}`"));
        assert_eq!(site.run(2, &format!("cat {CONFIG}")).stdout, SETTINGS);
    }

    write(&site, 2, DROP_IN, "data_dir = \"/var/lib/other/raftq\"\n");
    site.run(2, &join_node);
    assert_settings_survive(&site, 2);
    assert_data_is_in(&site, 2, "/var/lib/other/raftq");

    site.run(3, &join_worker);
    site.run(2, RUN_JOB);
}
