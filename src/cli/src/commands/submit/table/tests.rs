//! Tests of reading tables, and of the specs that their rows become.

use clap::Parser;
use serde_json::{Value, json};

use super::*;
use crate::{requests::decoded::sample, spec_args::SpecArgs, tests::words};

#[derive(Parser)]
struct TestCli {
    #[command(flatten)]
    spec: SpecArgs,
}

/// Returns the rows as `name=value` pairs, or the error.
fn read(file_name: &str, bytes: &[u8]) -> Result<String, String> {
    let table = Table::parse(bytes, file_name).map_err(|error| format!("line {}: {}", error.line, error.message))?;
    let cell = |cell: &Cell| format!("{}={}", table.columns[cell.column], cell.value.text());
    let rows = table.rows.iter().map(|row| row.cells.iter().map(cell).collect::<Vec<_>>().join("&"));
    Ok(rows.collect::<Vec<_>>().join("|"))
}

fn jobs(text: &str, flags: &str) -> TableJobs {
    let table = Table::parse(text.as_bytes(), "-").expect(text);
    TableJobs::new(table, TestCli::parse_from(words(&format!("submit {flags}"))).spec).expect(flags)
}

fn specs(text: &str, flags: &str) -> Vec<Value> {
    let jobs = jobs(text, flags);
    (0..jobs.count()).map(|row| json!(jobs.spec(row).expect("a complete row"))).collect()
}

fn utf16(text: &str, unit_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(unit_bytes).collect()
}

#[test]
fn read_table_in_any_dialect_yields_the_same_rows() {
    let texts = [
        "lr,who\n1e-3,é\n007,b",
        "lr,who\r\n1e-3,é\r\n007,b\r\n",
        "lr,who\r1e-3,é\r007,b\r",
        "lr;who\r\n1e-3;é\r\n007;b\r\n;\r\n;\r\n\u{1a}",
        "lr\twho\t\t\n1e-3\té\t\t\n007\tb\n",
        "sep=|\r\nlr|who\r\n1e-3|é\r\n007|b\r\n",
        "\"sep=;\"\nlr;who\n1e-3;é\n007;b\n",
        "\n,,\n\"lr\",\"who\",\n\"1e-3\",\"é\",\n\n\"007\",\"b\",,,\n",
        "lr, who\n1e-3, é\n007 , b\n",
        ",lr,who\n0,1e-3,é\n1,007,b\n",
        "{\"lr\": 1e-3, \"who\": \"\\u00e9\"}\r\n\r\n\u{feff}{\"lr\": \"007\", \"who\": \"b\"}",
        "[\r {\"lr\": 1e-3,\r \"who\": \"é\"},\r {\"lr\": \"007\", \"who\": \"b\"}\r]",
    ];

    for text in texts {
        let with_bom = format!("\u{feff}{text}").into_bytes();
        for bytes in [text.as_bytes().to_vec(), with_bom, utf16(text, u16::to_le_bytes), utf16(text, u16::to_be_bytes)]
        {
            assert_eq!(read("-", &bytes).as_deref(), Ok("lr=1e-3&who=é|lr=007&who=b"), "{text:?}");
        }
    }
}

#[test]
fn read_table_with_special_characters_keeps_values() {
    for (file_name, text, expected) in [
        ("t.csv", "a,b\r\n\"x\ny\",\"say \"\"hi\"\", ok\"\r\n", "a=x\ny&b=say \"hi\", ok"),
        ("t.csv", "size, MB;n\n1,5;3\n", "size, MB=1,5&n=3"),
        ("t.csv", "\"a;b\",c\n1;2,3\n", "a;b=1;2&c=3"),
        ("t.csv", "a,b\n 5\" disk,#x\n", "a= 5\" disk&b=#x"),
        ("t.csv", "{a}\nx;y\n", "{a}=x;y"),
        ("t.TSV", "a,b\n1,2\n", "a,b=1,2"),
        ("t.csv", "a,b\n1\n", "a=1&b="),
        ("t.csv", "a,b\n'--lr 0.1','x\n", "a='--lr 0.1'&b='x"),
        ("t.csv", "pool,n\nmax,1\nmean,2\nsum,4\n", "pool=max&n=1|pool=mean&n=2|pool=sum&n=4"),
        ("t.csv", "a,n\n1,auto\n2,1\n3,2\n", "a=1&n=auto|a=2&n=1|a=3&n=2"),
        ("t.csv", "a,b\n", ""),
        ("t.jsonl", "", ""),
        (
            "-",
            r#"{"n":123456789012345678901234567890,"x":null,"y":[1.0]}"#,
            "n=123456789012345678901234567890&x=&y=[1.0]",
        ),
    ] {
        assert_eq!(read(file_name, text.as_bytes()).as_deref(), Ok(expected), "{text:?}");
    }
}

#[test]
fn read_invalid_table_reports_the_line() {
    for (bytes, start, part) in [
        (&b"a\rok\rcaf\xe9\r"[..], "line 3:", "Latin-1"),
        (b"a\0,\0b\0", "line 1:", "UTF-8"),
        (b"sep=,\r\na,a\r\n", "line 2:", "two columns are named `a`"),
        (b"a,b\r\n\"x\r\ny\",1\r\n\r\n1,2,3\r\n", "line 5:", "3 values"),
        (b"s,n\n\"#A\",1\n#B,2\n", "line 3:", "no comments"),
        (b"s,n\nA,1\ns,n\nB,2\n", "line 3:", "repeats the column names"),
        (b"a\n'--fast\n", "line 2:", "apostrophe"),
        (b"0.1,2\n0.2,3\n", "line 1:", "only numbers"),
        (b"a,b\n1,\"2\n3,4\n", "line 2:", "not closed"),
        (b"a,b\n\"1,2\n\"3\",4\n", "line 2:", "not closed"),
        (b"a, b\n1, \"2\"\n", "line 2:", "remove the space"),
        (b"Sweep of May,,\n\nmodel,lr,n\nsmall,1,2\n", "line 1:", "title"),
        (b"Sweep of May\nmodel,lr\nsmall,1\n", "line 1:", "title"),
        (b"model,lr,n\n,-,-\nsmall,1,2\n", "line 2:", "units"),
        (b"model,mass\n,kg\nsmall,1\n", "line 2:", "units"),
        (b"model,n\nsmall,1\nlarge,2\nTotal,3\n", "line 4:", "totals"),
        (b"model,n\nsmall,1\nlarge,2\n,3\n", "line 4:", "totals"),
        (b"{\"a\":1}\r{\"a\":}\r", "line 2:", "invalid JSON"),
        (b"{\"a\":1}\n[1]\n", "line 2:", "expected an object"),
        (b"{\"a\":1,\"a\":2}", "line 1:", "two parameters"),
    ] {
        let error = read("-", bytes).expect_err(part);
        assert!(error.starts_with(start), "{part}: {error}");
        assert!(error.contains(part), "{part}: {error}");
    }
}

#[test]
fn build_spec_substitutes_exact_column_names_once() {
    let flags = r"--cwd /srv/{a} -n n{a} -e E={b} --stdout o-%a-%j-{b} -- ./run --a={a} {b} {} '\{epoch}\{a}' {{a}}";

    let spec = specs("a,b\n1,5% {a}\n", flags).remove(0);

    assert_eq!(spec["argv"], json!(["./run", "--a=1", "5% {a}", "{}", "{epoch}{a}", "{1}"]));
    assert_eq!(spec["cwd"], "/srv/1");
    assert_eq!(spec["name"], "n1");
    assert_eq!(spec["stdout_file"], "o-1-%j-5%% {a}");
    let env = json!({ "E": "5% {a}", "RAFTQ_INDEX": "1", "RAFTQ_PARAM_a": "1", "RAFTQ_PARAM_b": "5% {a}" });
    assert_eq!(spec["env"], env);
    assert_eq!(spec["index"], json!(1));
    assert_eq!(spec["params"], json!({ "a": "1", "b": "5% {a}" }));
}

#[test]
fn build_spec_with_shell_text_pastes_no_value() {
    assert_eq!(specs("a\n1\n", "--shell 'echo {a}'")[0]["shell"], r#"echo "${RAFTQ_PARAM_a}""#);
    assert_eq!(specs("a\n1\n", "-- sh -c 'echo $1' sh {a}")[0]["argv"], json!(["sh", "-c", "echo $1", "sh", "1"]));
}

#[test]
fn build_spec_from_json_keeps_numbers_and_requires_used_values() {
    let jobs = jobs("{\"z\": 1e-3, \"a\": 1}\n{\"z\": 2}", "-- ./run {a}");
    assert_eq!(jobs.spec(0).expect("a complete row").params.unwrap().get(), r#"{"z":1e-3,"a":1}"#);
    assert_eq!(jobs.spec(1).err().as_deref(), Some("the row has no value for `{a}`"));
}

#[test]
fn derive_keys_ignores_order_and_separates_identical_rows() {
    let keys = |text: &str| -> Vec<Value> {
        specs(text, "--unique-command --shell ./run").iter().map(|spec| spec["unique"].clone()).collect()
    };
    let first = keys("a,b\n1,x\n2,x\n1,x\n");
    let second = keys("b;a\nx;3\nx;2\nx;1\n");
    assert_eq!(first[0], second[2]);
    assert_eq!(first[1], second[1]);
    assert_ne!(first[0], first[1]);
    assert_ne!(first[0], first[2]);
    assert!(!first.contains(&second[0]));
    assert!(!raftq_api::is_first_part(first[0].as_str().unwrap()), "a node would add the index");
}

#[test]
fn check_table_reports_ignored_and_unconverted_text() {
    for (text, flags, part) in
        [("lr;n\n0,1;2\n", "-- ./run", "decimal commas"), (",lr\n0,1\n", "-- ./run", "ignored column 1")]
    {
        let warnings = jobs(text, flags).warnings().to_vec();
        assert!(matches!(&*warnings, [warning] if warning.contains(part)), "{flags}: {warnings:?}");
    }
}

#[test]
fn use_table_with_intended_braces_or_unused_gaps_succeeds() {
    for (text, flags) in [
        ("lr,\n1,\n", "-- ./run {lr} {} ${HOME} {\"a\":1}"),
        ("lr,note\n1\n", "-- ./run {lr}"),
        ("lr,n\n1,\n", "-- ./run {n}"),
        ("\"1\",\"2\"\n3,4\n", "-- ./run"),
        ("lr\n1\n", r"--shell 'run {lr} \{lr} \{LR} ${RAFTQ_PARAM_seed:-1}; env | grep RAFTQ_PARAM_'"),
        ("lr\n1\n", "-e RAFTQ_PARAM_seed=1 -- bash -c 'run $RAFTQ_PARAM_lr $RAFTQ_PARAM_seed ${lr:-}'"),
        ("f\n1\n", "-- awk {print} {f}"),
        ("f\n1\n", "-- git show {f} HEAD^{tree}"),
        ("f\n1\n", "--shell 'f={f}; echo $f'"),
        ("PATH\n1\n", "--shell 'echo {PATH} $PATH'"),
    ] {
        assert_eq!(jobs(text, flags).warnings(), [""; 0], "{flags}");
    }
}

#[test]
fn use_columns_with_the_same_variable_fails() {
    let table = Table::parse(b"a b,a-b\n1,2\n", "-").unwrap();
    let failure = TableJobs::new(table, TestCli::parse_from(["submit", "--", "true"]).spec).err().unwrap();
    assert!(failure.to_string().contains("RAFTQ_PARAM_a_b"), "{failure}");
}

#[test]
fn use_table_that_does_not_fit_the_command_fails() {
    for (text, flags, part) in [
        ("Model,LR\nsmall,1\n", "-- ./run {model} {lr}", "did you mean `Model`?"),
        ("sample id\n1\n", "-- ./run '{Sample id}'", "did you mean `sample id`?"),
        ("a.txt\nb.txt\n", "-- gzip {}", "`{}` matches none of its columns (`a.txt`)"),
        ("n\n1\n", r#"-- python3 -c 'print(f"{x}")'"#, r"did you mean `n`? For literal braces, write \{NAME}"),
        ("a.txt\nb.txt\n", "-- gzip {path}", r"`{file}`. For literal braces, write \{NAME}"),
        ("n\n1\n", "--cores {cores} -- ./run", "`{cores}` matches none"),
        ("lr\n1\n", "-- ./run {lr} {LR}", "did you mean `lr`?"),
        ("n,learning-rate\n1,2\n", "-- ./run {n} {learning-rat}", "did you mean `learning-rate`?"),
        ("lane,sample\n1,a\n", "--shell 'echo {lane} > out-{smaple}'", "did you mean `sample`?"),
        ("s\n1\n", "--shell 'n=$((2 * 2)); echo $n > {s}.out'", "read the variable RAFTQ_PARAM_s"),
        ("lr\n1\n", "-- bash -c 'run {lr}'", "\"$RAFTQ_PARAM_lr\""),
        ("lr\n1\n", "--shell 'run $RAFTQ_PARAM_LR'", "did you mean `RAFTQ_PARAM_lr`?"),
        ("lr\n1\n", "--stdout out-{seed} -- ./run {lr}", "`{seed}` names no column"),
        ("f\n1\n", "-- cp {f} out/{name}.txt", "`{name}` names no column"),
        ("f\n1\n", "--shell 'cat {f} > \"out/{name}.txt\"'", "`{name}` names no column"),
        ("lr\n1\n", "-- ./run {lr} out-{lr:.2f}", "`{lr:.2f}` names no column"),
        ("lr\n1\n", "--shell 'run {lr} > out-{ lr }'", "`{ lr }` names no column"),
        ("lr\n1\n", "--shell 'run --lr ${lr}'", "nothing sets `$lr`"),
        ("lr\n1\n", "-g run-{lr} -- ./run", "share the name `run-{lr}`"),
        ("n,dir\n1,a\n2\n", "-- rm -r scratch/{dir}", "line 3 has no value for `dir`"),
        ("n,dir\n1\n", "--shell 'ls {dir}'", "line 2 has no value for `dir`"),
        ("n,dir\n1\n", "-- ./reads-variables", "line 2 has no value for `dir`"),
    ] {
        let table = Table::parse(text.as_bytes(), "-").expect(text);
        let flags = TestCli::parse_from(words(&format!("submit {flags}"))).spec;
        let failure = TableJobs::new(table, flags).err().expect(part).to_string();
        assert!(failure.contains(part), "{failure}");
    }
}

#[test]
fn build_spec_takes_requests_from_columns() {
    let flags = "--cores {c} --ram {m}GiB --gpus {g} --time-limit {c}m --disk 1GiB -- ./run";
    let jobs = jobs("c,m,g\n2,4,0.5\nmany,1,0\n", flags);
    let spec = json!(jobs.spec(0).expect("a complete row"));
    let needs = &spec["needs"];
    assert_eq!(json!([needs["cores"], needs["ram_mb"], needs["disk_mb"]]), json!([2, 4096, 1024]));
    assert_eq!(json!([spec["resources"], spec["timeout_s"]]), json!([{ "gpu": 0.5 }, 120]));
    assert!(jobs.spec(1).err().is_some_and(|error| error.starts_with("--cores {c}: ")));
}

#[test]
fn resubmit_table_keeps_indexes_and_gives_changed_rows_new_ones() {
    const FLAGS: &str = "--unique-command --stdout %a.log -- ./run {x}";
    let member =
        |(id, spec): (u64, Value)| sample(json!({ "id": id, "index": spec["index"], "params": spec["params"] }));
    let members: Vec<_> = (1..).zip(specs("x\na\nb\nc\n", FLAGS)).map(member).collect();

    for (rows, indexes) in [
        ("a new b c", vec![1, 4, 2, 3]),
        ("c fixed a", vec![3, 4, 1]),
        ("b b", vec![2, 4]),
        ("other table", vec![1, 2]),
    ] {
        let mut jobs = jobs(&format!("x\n{}\n", rows.replace(' ', "\n")), FLAGS);
        jobs.keep_indexes(&members);
        assert_eq!(jobs.identities.iter().map(|row| row.index).collect::<Vec<_>>(), indexes, "{rows}");
    }
}

#[test]
fn use_key_that_does_not_identify_each_row_fails() {
    for (text, part) in [
        ("Sample\nA\n", "did you mean `Sample`?"),
        ("sample,n\nA,1\n,2\n", "line 3: the row's key is empty"),
        ("sample,n\nA,1\nB,2\nA,3\n", "line 4: line 2 has the same key"),
    ] {
        let failure = jobs(text, "-- ./run").keys_and_revisions(&["sample".to_owned()]).expect_err(part);
        assert!(failure.to_string().contains(part), "{failure}");
    }
}
