//! A job's parameters say what it ran with, after an edit and for a function too.

use serde_json::json;

use crate::harness::{Cluster, bash, bash_ok};

#[test]
fn edit_row_is_rejected_unless_the_job_receives_its_parameters() {
    let cluster = Cluster::of_one();
    let table = r#"echo '{"lr": 1e-3, "seed": 1, "depth": 1}' | raftq submit -g s --delay 1h --table -"#;
    bash_ok(&cluster, &format!("{table} -- echo {{lr}} {{seed}} {{depth}} --gpus 1"));

    for (flags, parameter) in [
        ("-- echo 0.5 1 1", "lr=1e-3"),
        ("-- echo 0.001 1 0.1", "seed=1"),
        ("-e RAFTQ_PARAM_lr=0.5", "lr=1e-3"),
        ("--set params.lr=0.5", "lr=0.5"),
        ("--shell 'echo 1 1'", "lr=1e-3"),
    ] {
        let rejected = bash(&cluster, &format!("raftq edit -g s {flags}"));
        assert_ne!(rejected.code, 0, "{flags}");
        assert!(rejected.stderr.contains(&format!("shown under {parameter},")), "{flags}: {}", rejected.stderr);
    }

    for flags in [
        "-- /bin/echo --lr={lr} run{seed} {depth} --gpus 2",
        "--shell 'echo $RAFTQ_PARAM_lr 1 1'",
        "--set params.lr={lr} --shell 'printenv; echo 1 1'",
        "--cwd / --retries 2 -- echo {lr} 1 1",
        "--set params.lr=5e-1 --delay 0 -- sh -c 'echo $0 $RAFTQ_PARAM_lr' 5e-1 1 1",
    ] {
        bash_ok(&cluster, &format!("raftq edit -g s {flags}"));
    }
    assert_eq!(bash_ok(&cluster, "raftq wait 1 >&2 && raftq list -o params.lr && raftq logs 1"), "5e-1\n5e-1 5e-1\n");
}

#[test]
fn list_function_calls_has_their_arguments_as_parameters() {
    let cluster = Cluster::of_one();
    for lr in [2, 1] {
        let config = json!({ "$raftq": "typed", "value": { "depth": lr } });
        let keywords = json!({ "lr": lr, "tokenizer": "bpe", "max_tokens": 9, "hf_token": "hidden" });
        let call = json!({ "function": "tasks:fit", "args": [config], "kwargs": keywords });
        let spec = json!({ "kind": "python", "queue": "gpu", "args": call });
        bash_ok(&cluster, &format!("echo '{spec}' | raftq submit --file -"));
    }

    assert_eq!(bash_ok(&cluster, "raftq list -o id --filter 'params.lr < 2 and params.depth = 1'"), "2\n");
    assert_eq!(bash_ok(&cluster, "raftq list -o id --filter 'params != null'"), "");
    let export = bash_ok(&cluster, "raftq list --format csv -o id,params --sort params.lr");
    assert_eq!(export, "id,depth,lr,max_tokens,tokenizer\n2,1,1,9,bpe\n1,2,2,9,bpe\n");

    let edit =
        |keywords: &str| bash(&cluster, &format!(r#"raftq edit 1 --args '{{"args": [], "kwargs": {keywords}}}'"#));
    assert!(edit("[1]").stderr.contains("a Python call has the form"));
    assert_eq!(edit(r#"{"lr": 3}"#).code, 0);
    let title = bash_ok(&cluster, "raftq list 1 -o title");
    assert_eq!(title, "fit(hf_token=…, lr=3, max_tokens=9, tokenizer=\"bpe\")\n");
}
