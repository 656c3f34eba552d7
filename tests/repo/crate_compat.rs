//! Runs a program that was written for a released crate against a mock node of that release.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::mpsc::{Receiver, Sender, channel},
    thread,
};

use raftq_api::{BulkAnswer, BulkDo, JobId, JobParts};
use serde_json::{Value, json};

#[path = "../fixtures/released/0ea4714/program.rs"]
mod program;

/// Returns the response that release 0ea4714 sent.
fn answer(request: &str) -> (u16, Value) {
    let job = || json!({"job": {"id": 1, "status": "canceled", "version": 7}, "changed": true});
    let state = json!({"ok": true, "cancel": "none", "lease_ms": 60000});

    let ok = match request {
        "POST /v1/jobs" => {
            json!({"results": [{"ok": true, "id": 1, "existed": false}, {"ok": true, "id": 2, "existed": false}]})
        }
        "POST /v1/claim" => {
            json!({"jobs": [{"job": {"id": 1, "name": null, "groups": [], "meta": null, "checkpoint": null, "results": []},
            "op": {"index": 0, "kind": "exec", "args": {"argv": ["true"]}, "attempts": 1}, "lease": 9, "lease_ms": 60000}]})
        }
        "POST /v1/leases" => json!({"results": [state, state], "jobs": []}),
        "POST /v1/jobs/1/cancel" | "POST /v1/jobs/1/bury" | "POST /v1/jobs/1/priority" => job(),
        "POST /v1/archive" => json!({"archived": 3, "left": 0, "next": null}),
        "PUT /v1/drain" => json!({"drained": true, "reason": null, "by": "ann", "since": 5}),
        "PUT /v1/pool" => json!({"active": true, "size": 4, "queues": ["default"], "timeout_ms": 2000, "running": 0}),
        "PUT /v1/workers/w1" | "PUT /v1/policy" | "PUT /v1/queues/a%2Fb" => json!({}),
        "GET /v1/queues" => {
            json!({"paused": false, "queues": [{"name": "a", "paused": false, "counts": {"queued": 1}}]})
        }
        "PUT /v1/schedules/poll" => {
            json!({"name": "poll", "every_ms": 5000, "missed": "skip", "overlap": "skip", "paused": false,
            "next_at": null, "last": null, "last_job": null, "submitted": 0, "skipped": 0, "created_by": "ann", "created_at": 1,
            "defined_at": 1, "version": 3})
        }
        _ => {
            return (
                404,
                json!({"error": {"code": "not_found", "message": "there is no job 7", "details": {"id": 7}}}),
            );
        }
    };
    (200, ok)
}

/// Starts a mock node. Returns its address and a channel that receives the body of each request.
fn node() -> (String, Receiver<Value>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("the listener is bound").to_string();
    let (request_sender, bodies) = channel();
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let request_sender = request_sender.clone();
            thread::spawn(move || while serve(&stream, &request_sender).is_some() {});
        }
    });
    (address, bodies)
}

fn serve(mut stream: &TcpStream, bodies: &Sender<Value>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    reader.read_line(&mut line).ok().filter(|length| *length > 0)?;
    let request = line.split([' ', '?']).take(2).collect::<Vec<_>>().join(" ");

    let mut length = 0;
    loop {
        line.clear();
        reader.read_line(&mut line).ok()?;
        match line.to_ascii_lowercase().trim().split_once(": ") {
            Some(("content-length", value)) => length = value.parse().ok()?,
            Some(_) => {}
            None => break,
        }
    }

    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    bodies.send(serde_json::from_slice(&body).unwrap_or_default()).ok()?;

    let (status, answer) = answer(&request);
    let answer = answer.to_string();
    let head =
        format!("HTTP/1.1 {status} X\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n", answer.len());
    stream.write_all((head + &answer).as_bytes()).ok()
}

/// Compiles only while `JobParts`, which has no `Default`, has exactly its released fields.
const _: fn(JobParts) = |JobParts {
                             job: _,
                             spec: _,
                             needs: _,
                             results: _,
                             attempts: _,
                             reasons: _,
                             progress: _,
                             checkpoint: _,
                             blocked_by: _,
                             held_by: _,
                             ready_at: _,
                             heard_at: _,
                             counts: _,
                         }| {};

#[test]
fn released_program_compiles_and_works() {
    let (address, bodies) = node();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let program = program::Program::new(address).unwrap();
        assert_eq!(program.submit().await.unwrap(), [JobId(1), JobId(2)]);
        assert_eq!(
            bodies.recv().unwrap(),
            json!({"jobs": [
                {"queue": "etl", "name": "nightly", "groups": ["reports"], "priority": -10, "needs": {"cores": 1.5, "ram_mb": 500, "disk_mb": 0, "time_s": 0},
                 "on_failure": "error", "retries": 2, "backoff": {"base_ms": 1000}, "meta": {"team": "a"}, "argv": ["./extract"], "cwd": "/srv", "timeout_s": 60},
                {"ops": [{"kind": "mail", "body": "to ann"}]}], "atomic": true}),
            "a node of that version refuses fields that it does not know"
        );

        assert_eq!(program.work().await.unwrap(), 2);
        assert_eq!(program.operate().await.unwrap(), "(true, 3, true, 4, 1)");
        assert_eq!(program.schedule().await.unwrap().every_ms, Some(5000));
        assert_eq!(program.look(7).await, "not_found: there is no job 7");
    });
    assert_eq!(program::verb(&BulkDo::Verb("kick".into()), &BulkAnswer::default()), "kick 0");
}
