use raftq_common::tls::{PortFiles, PortTlsMode};

use super::*;

const FILE: &str = r#"
id = 1
data_dir = "data/node1"
api = "127.0.0.1:7401"
peer = "127.0.0.1:7501"

[[member]]
id = 2
api = "127.0.0.1:7402"
peer = "127.0.0.1:7502"

[[member]]
id = 1
api = "127.0.0.1:7401"
peer = "127.0.0.1:7501"
"#;

fn parse(text: &str, overrides: Overrides) -> Result<Config, ConfigError> {
    Overrides::parse(Path::new("node.toml"), text).and_then(|file| Config::from_overrides(overrides.or(file)))
}

fn load(text: &str) -> Result<Config, ConfigError> {
    parse(text, Overrides::default())
}

/// Checks that `FILE` is rejected with this message if `chunk` is replaced.
#[track_caller]
fn check_refused(chunk: &str, by: &str, sentence: &str) {
    assert!(FILE.contains(chunk), "the piece is in the file");
    let error = load(&FILE.replacen(chunk, by, 1)).expect_err("refused");
    assert_eq!(error.to_string(), sentence);
}

#[test]
fn load_shipped_files_gives_three_nodes() {
    for id in 1..=3 {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../cluster-config/node{id}.toml"));
        let config = Config::load(&path, Overrides::default()).unwrap();
        assert_eq!(config.id, id);
        assert_eq!(config.members.len(), 3);
        assert_eq!(config.data_dir, PathBuf::from(format!("data/node{id}")));
        assert_eq!(config.pool.size, 2);
        assert!(config.pool.active);
        assert_eq!(config.pool.timeout_ms, 2_000);
    }
}

#[test]
fn load_with_defaults_uses_lan_timeouts_and_idle_pool() {
    let config = load(FILE).unwrap();
    assert_eq!(config.timing, PROFILES[0].1);
    assert!(!config.pool.active);
    assert_eq!(config.pool.size, 0);
    assert_eq!(config.scratch_dir, PathBuf::from("data/node1/scratch"));
    assert_eq!(config.members.iter().map(|member| member.id).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn load_unknown_key_reports_key_and_line() {
    check_refused(
        "data_dir",
        "datadir",
        "node.toml, line 3: unknown field `datadir`, expected one of `id`, `data_dir`, `api`, `peer`, `advertise_api`, \
         `advertise_peer`, `names`, `scratch_dir`, `memory_mb`, `shell`, `insecure`, `local_users`, `feature_level_max`, `leave_out_of`, `member`, `pool`, `raft`, `log`, `tls`, `commands`, `output`; correct the file",
    );
}

#[test]
fn load_missing_key_reports_key() {
    check_refused(
        "data_dir = \"data/node1\"",
        "",
        "the configuration has no `data_dir`; add it to the file, or pass it as a flag",
    );
}

#[test]
fn load_missing_file_reports_path() {
    let error = Config::load(Path::new("no/such.toml"), Overrides::default()).expect_err("refused");
    assert_eq!(
        error.to_string(),
        "cannot read the configuration file no/such.toml: entity not found; specify an existing file with --config"
    );
}

#[test]
fn load_without_own_member_suggests_both_fixes() {
    check_refused(
        "id = 1",
        "id = 4",
        "no [[member]] entry has this node's id 4; add an entry if the node is an initial member, or remove all \
         [[member]] entries to add the node later with `raftq cluster add`",
    );
}

#[test]
fn load_without_members_waits_to_be_added() {
    let text = "id = 4\ndata_dir = \"d\"\napi = \"127.0.0.1:7404\"\npeer = \"127.0.0.1:7504\"\n";
    let config = load(text).unwrap();
    assert!(config.members.is_empty());
}

#[test]
fn load_duplicate_id_is_rejected() {
    check_refused("id = 2", "id = 1", "two [[member]] entries have id 1; give every node a unique ID");
}

#[test]
fn load_zero_id_is_rejected() {
    check_refused(
        "id = 1",
        "id = 0",
        "invalid node ID '0': the ID is out of range; use a number from 1 to 9007199254740991",
    );
}

#[test]
fn load_bad_address_shows_an_example() {
    check_refused(
        "127.0.0.1:7401",
        "127.0.0.1",
        "invalid `api` '127.0.0.1': the port is missing; use host:port, for example \"127.0.0.1:7401\"",
    );
    check_refused(
        "127.0.0.1:7401",
        "300.0.0.1:7401",
        "invalid `api` '300.0.0.1:7401': the host is not a name, an IPv4 address or an IPv6 address in \
         brackets; use host:port, for example \"127.0.0.1:7401\"",
    );
}

#[test]
fn load_same_api_and_peer_port_is_rejected() {
    check_refused(
        "api = \"127.0.0.1:7401\"",
        "api = \"127.0.0.1:7501\"",
        "`api` and `peer` both use port 7501; give each listener a separate port",
    );
}

#[test]
fn load_shared_member_address_is_rejected() {
    check_refused(
        "peer = \"127.0.0.1:7502\"",
        "peer = \"127.0.0.1:7501\"",
        "the address 127.0.0.1:7501 appears twice in the [[member]] entries; give every node unique api and peer \
         addresses",
    );
}

#[test]
fn load_own_entry_that_differs_is_rejected_until_advertised() {
    check_refused(
        "api = \"127.0.0.1:7401\"",
        "api = \"0.0.0.0:7401\"",
        "[[member]] 1 has api = \"127.0.0.1:7401\", but this node advertises \"0.0.0.0:7401\"; make them equal, \
         or set advertise_api",
    );
    let text = FILE.replacen("127.0.0.1:7401", "0.0.0.0:7401", 1);
    let overrides = Overrides { advertise_api: Some("127.0.0.1:7401".into()), ..Overrides::default() };
    let config = parse(&text, overrides).unwrap();
    assert_eq!(config.listen.api.as_str(), "0.0.0.0:7401");
    assert_eq!(config.advertise.api.as_str(), "127.0.0.1:7401");
}

#[test]
fn load_unreachable_advertised_address_is_rejected() {
    let overrides = Overrides { advertise_peer: Some("0.0.0.0:7501".into()), ..Overrides::default() };
    assert!(matches!(parse(FILE, overrides), Err(ConfigError::Unreachable { .. })));
}

#[test]
fn load_invalid_timeouts_is_rejected() {
    let with = |raft: &str| load(&format!("{FILE}\n[raft]\n{raft}\n"));
    assert_eq!(with("profile = \"wan\"").unwrap().pool.timeout_ms, 5_000);
    assert_eq!(with("profile = \"moon\""), Err(ConfigError::UnknownProfile { name: "moon".into() }));
    assert!(matches!(with("election_min_ms = 150"), Err(ConfigError::BadTiming { .. })));
    assert!(matches!(with("election_max_ms = 200"), Err(ConfigError::BadTiming { .. })));
    assert!(matches!(with("heartbeat_ms = 0"), Err(ConfigError::BadTiming { .. })));
}

#[test]
fn load_pool_timeout_below_kill_time_is_rejected() {
    let error = load(&format!("{FILE}\n[pool]\ntimeout_ms = 1000\n")).expect_err("refused");
    assert_eq!(error, ConfigError::PoolTimeout { timeout_ms: 1_000, least_ms: 1_320 });
}

#[test]
fn load_invalid_pool_is_rejected() {
    let with = |pool: &str| load(&format!("{FILE}\n[pool]\n{pool}\n"));
    assert_eq!(with("queues = []"), Err(ConfigError::NoPoolQueues));
    assert!(matches!(with("queues = [\"a b\"]"), Err(ConfigError::BadQueue { queue, .. }) if queue == "a b"));
    assert!(matches!(with("size = 1000000"), Err(ConfigError::PoolSize { .. })));
}

#[test]
fn load_names_include_address_hosts() {
    let text = FILE.replacen("id = 1", "id = 1\nnames = [\"jobs.example\"]", 1);
    let config = load(&text).unwrap();
    assert_eq!(config.names.iter().map(String::as_str).collect::<Vec<_>>(), ["127.0.0.1", "jobs.example"]);
}

#[test]
fn load_bad_memory_shell_and_log_are_rejected() {
    let with = |overrides| parse(FILE, overrides);
    let memory = Overrides { memory_mb: Some(2), ..Overrides::default() };
    assert_eq!(with(memory), Err(ConfigError::TooLittleMemory { mb: 2 }));
    let shell = Overrides { shell: Some("zsh".into()), ..Overrides::default() };
    assert!(matches!(with(shell), Err(ConfigError::BadShell { .. })));

    let level = |text: &str| {
        with(Overrides { log: RawLogging { level: Some(text.into()), format: None }, ..Overrides::default() })
    };
    for bad in ["very,much=so", "loud", "info,chatty"] {
        assert!(matches!(level(bad), Err(ConfigError::BadLogLevel { .. })), "{bad}");
    }
    for good in ["debug", "off", "WARN", "info,raftq_raft=debug"] {
        assert!(level(good).is_ok(), "{good}");
    }

    let format = Overrides { log: RawLogging { level: None, format: Some("xml".into()) }, ..Overrides::default() };
    assert!(matches!(with(format), Err(ConfigError::BadLogFormat { .. })));
}

#[test]
fn override_flag_beats_variable_beats_file() {
    let variables = Overrides::from_variables(&|name| match name {
        "RAFTQ_DATA_DIR" => Some("from/variable".into()),
        "RAFTQ_LOG_FORMAT" => Some("json".into()),
        _ => None,
    })
    .unwrap();
    let flags = Overrides { data_dir: Some("from/flag".into()), ..Overrides::default() };
    let config = parse(FILE, flags.or(variables)).unwrap();
    assert_eq!(config.data_dir, PathBuf::from("from/flag"));
    assert_eq!(config.log.format, LogFormat::Json);
}

#[test]
fn override_variable_exists_for_every_key() {
    let before = load(FILE).unwrap();

    for (name, value) in [
        ("RAFTQ_NODE_ID", "2"),
        ("RAFTQ_DATA_DIR", "elsewhere"),
        ("RAFTQ_SCRATCH_DIR", "/tmp/scratch"),
        ("RAFTQ_SHELL", "/bin/sh"),
        ("RAFTQ_NAMES", "queue.example, q"),
        ("RAFTQ_POOL_SIZE", "7"),
        ("RAFTQ_POOL_QUEUES", "a,b"),
        ("RAFTQ_POOL_ACTIVE", "true"),
        ("RAFTQ_POOL_TIMEOUT_MS", "9000"),
        ("RAFTQ_POOL_GPUS", "0,1"),
        ("RAFTQ_POOL_RESOURCES", "io=4,avx512"),
        ("RAFTQ_POOL_PASS_ENV", "http_proxy"),
        ("RAFTQ_PROFILE", "wan"),
        ("RAFTQ_HEARTBEAT_MS", "50"),
        ("RAFTQ_ELECTION_MIN_MS", "300"),
        ("RAFTQ_ELECTION_MAX_MS", "500"),
        ("RAFTQ_CRASH_HINT", "false"),
        ("RAFTQ_LOG", "debug"),
        ("RAFTQ_LOG_FORMAT", "json"),
        ("RAFTQ_INIT_IF_NEW", "yes"),
    ] {
        let variables = Overrides::from_variables(&|variable| (variable == name).then(|| value.into())).unwrap();
        let file = if name == "RAFTQ_NODE_ID" {
            FILE.replace("api = \"127.0.0.1:7401\"\npeer = \"127.0.0.1:7501\"\n\n", "")
        } else {
            FILE.into()
        };
        assert_ne!(parse(&file, variables).unwrap(), before, "{name} changes nothing");
    }
}

#[test]
fn override_of_pool_applies_per_key() {
    let file = format!("{FILE}\n[pool]\nsize = 2\nqueues = [\"a\"]\n");
    let flags = Overrides { pool: RawPool { size: Some(3), ..RawPool::default() }, ..Overrides::default() };

    let config = parse(&file, flags).unwrap();
    assert_eq!(config.pool.size, 3);
    assert!(config.pool.active);
    assert_eq!(config.pool.queues, vec!["a".to_owned()]);

    let flags =
        Overrides { pool: RawPool { queues: Some(vec!["-x".into()]), ..RawPool::default() }, ..Overrides::default() };
    assert!(matches!(parse(&file, flags), Err(ConfigError::BadQueue { .. })));
}

#[test]
fn override_with_non_numeric_variable_is_rejected() {
    let error =
        Overrides::from_variables(&|name| (name == "RAFTQ_NODE_ID").then(|| "one".into())).expect_err("refused");
    assert_eq!(error.to_string(), "invalid RAFTQ_NODE_ID 'one': expected a number; correct or unset the variable");
}

#[test]
fn load_accepts_editor_encodings() {
    let read = |bytes: &[u8]| Overrides::read(Path::new("node.toml"), bytes).map(|file| file.id);
    let utf16: Vec<u8> = format!("\u{feff}{FILE}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [FILE.as_bytes(), format!("\u{feff}{FILE}").as_bytes(), &utf16] {
        assert_eq!(read(bytes), Ok(Some(1)));
    }
    let latin = [FILE.as_bytes(), b"# f\xfcr"].concat();
    let message = read(&latin).expect_err("no UTF-8").to_string();
    assert!(message.starts_with("node.toml, line 16: byte 0xfc (`\u{fc}` in Latin-1) is not valid UTF-8"), "{message}");
}

#[test]
fn load_expands_home_directory_in_paths() {
    let home = std::env::home_dir().expect("the user who runs the tests has a home directory");
    let text = FILE.replace("data/node1", "~/raftq-of-nobody");
    let text = text.replace("id = 1\ndata", "id = 1\nshell = \"$HOME/bin/sh\"\nscratch_dir = \"${HOME}/s\"\ndata");

    let config = load(&text).unwrap();
    assert_eq!(config.data_dir, home.join("raftq-of-nobody"));
    assert_eq!(config.scratch_dir, home.join("s"));
    assert_eq!(config.shell, Shell::Path(home.join("bin/sh")));

    check_refused(
        "data/node1",
        "~bob/raftq",
        "invalid path '~bob/raftq': only a shell expands another user's home directory; use an absolute path",
    );
}

#[test]
fn non_loopback_addresses_are_detected() {
    let outside = |text: &str| load(text).unwrap().external_address().map(ToString::to_string);

    assert_eq!(outside(FILE), None);
    for host in ["localhost", "[::1]", "127.9.9.9", "n1.localhost"] {
        assert_eq!(outside(&FILE.replace("127.0.0.1", host)), None, "{host}");
    }
    for host in ["10.0.0.1", "[fd00::1]", "n1.example", "localhost.example", "127.0.0.1.example"] {
        let other = FILE.replacen("127.0.0.1:7502", &format!("{host}:7502"), 1);
        assert_eq!(outside(&other).as_deref(), Some(&*format!("{host}:7502")), "{host}");
    }

    let alone = |keys: &str| format!("id = 1\ndata_dir = \"d\"\npeer = \"127.0.0.1:7501\"\n{keys}");
    let listens = alone("api = \"0.0.0.0:7401\"\nadvertise_api = \"127.0.0.1:7401\"");
    assert_eq!(outside(&listens).as_deref(), Some("0.0.0.0:7401"), "everybody reaches what it listens on");
}

#[test]
fn tls_section_specifies_files_for_both_ports() {
    let tls =
        |section: &str| load(&format!("{FILE}\n[tls]\n{section}")).map(|config| config.tls.expect("TLS is configured"));
    let certs = tls("dir = \"/c\"\napi_mode = \"optional\"").unwrap();
    assert_eq!(certs.api.mode, PortTlsMode::Optional);
    assert_eq!(certs.peer.mode, PortTlsMode::Require);
    assert_eq!(certs.peer.files, PortFiles::in_directory(Path::new("/c"), "peer"));

    let own = tls("dir = \"/c\"\napi = { certificate = \"/a.pem\", key = \"/a.key\" }").unwrap();
    assert_eq!(own.api.files.ca, None);
    assert_eq!(own.peer.files.ca, Some("/c/peer-ca.pem".into()));
    let peer = "peer = { certificate = \"/p.pem\", key = \"/p.key\", ca = \"/ca.pem\" }";
    let only_peer = tls(&format!("api_mode = \"off\"\n{peer}")).expect("a port that is off needs no files");
    assert_eq!(only_peer.api.mode, PortTlsMode::Off);
    assert_eq!(only_peer.peer.mode, PortTlsMode::Require);
    for (section, says) in [
        ("api_mode = \"require\"", "has no certificate for the api port"),
        ("dir = \"/c\"\npeer_mode = \"on\"", "use off, optional or require"),
        ("dir = \"/c\"\npeer = { certificate = \"/p.pem\", key = \"/p.key\" }", "has no ca for the peer port"),
        ("dir = \"/c\"\npeer = { name = \"node1\" }", "invalid node name pattern"),
    ] {
        let refused = tls(section).expect_err(section).to_string();
        assert!(refused.contains(says), "{refused}");
    }
    assert_eq!(load(FILE).unwrap().tls, None);
}

#[test]
fn load_pool_resources_accepts_lists_and_rejects_invalid_values() {
    let with = |pool: &str| load(&format!("{FILE}\n[pool]\n{pool}\n"));
    assert_eq!(with("gpus = [0, 1]").unwrap(), with("gpus = \"0,1\"").unwrap());
    assert_eq!(with("gpus = []"), with(""));
    for (setting, expected) in [
        ("gpus = \"all\"", "invalid pool.gpus 'all': expected auto"),
        ("resources = [\"io=x\"]", "invalid pool.resources 'io=x': expected an amount"),
        ("resources = [\"io\", \"io=2\"]", "invalid resource 'io': expected each name once"),
        ("pass_env = [\"A=1\"]", "invalid pool.pass_env 'A=1': expected the name"),
    ] {
        let error = with(setting).expect_err("the value is invalid").to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}
