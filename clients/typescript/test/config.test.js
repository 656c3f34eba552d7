import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { resolveConfig } from "../dist/transport/config.js";
import { TokenSource } from "../dist/transport/token.js";

const ca = "-----BEGIN CERTIFICATE-----";

test("resolve_servers_accepts_each_address_form", () => {
  const { nodes } = resolveConfig({}, { RAFTQ_SERVER: "a:1, https://b/ ,[::1]:3," });
  assert.deepEqual(nodes, ["a:1", "b:443", "[::1]:3"]);
});

test("resolve_tls_follows_schemes_and_ca", () => {
  const tls = (options) => resolveConfig(options, {}).tls;
  assert.equal(tls({ servers: "a:1" }), false);
  assert.equal(tls({ servers: "a:1,https://b:2" }), true);
  assert.equal(tls({ servers: "a:1", ca }), true);
  assert.equal(tls({ servers: "http://a:1", ca }), false);
});

test("resolve_explicit_token_overrides_the_token_file_variable", () => {
  const config = resolveConfig({ token: "explicit" }, { RAFTQ_TOKEN_FILE: "/missing" });
  assert.equal(new TokenSource(config).current(), "explicit");
});

test("resolve_job_credential_is_the_last_source_of_a_token", () => {
  const job = { RAFTQ_JOB_TOKEN_FILE: "/job", RAFTQ_SERVER: "a:1" };
  assert.equal(resolveConfig({}, job).tokenFile, "/job");
  assert.equal(resolveConfig({}, { ...job, RAFTQ_TOKEN: "own" }).tokenFile, undefined);
  assert.equal(resolveConfig({}, { ...job, RAFTQ_TOKEN_FILE: "/own" }).tokenFile, "/own");
});

test("resolve_job_credential_goes_only_to_its_cluster", () => {
  for (const variable of ["RAFTQ_JOB_SERVER", "RAFTQ_SERVER"]) {
    const env = { RAFTQ_JOB_TOKEN_FILE: "/job", RAFTQ_SERVER: "other:1", [variable]: "a:1,https://b:2" };
    const tokenFile = (servers) => resolveConfig({ servers }, env).tokenFile;
    const tokenFiles = ["b:2, a:1", "https://a:1", "a:1,other:1", "a:2"].map(tokenFile);
    assert.deepEqual(tokenFiles, ["/job", "/job", undefined, undefined]);
    assert.equal(tokenFile(undefined), variable === "RAFTQ_SERVER" ? "/job" : undefined);
  }
});

test("resolve_bad_option_is_invalid", () => {
  const servers = ["", "a", "a:0", "a:70000", "ftp://a:1", "a:1/path"].map((server) => ({ servers: server }));
  for (const options of [...servers, { ca: "ca.pem" }, { caFile: "/missing" }, { server: "a:1" }]) {
    assert.throws(() => resolveConfig(options, {}), { code: "invalid" }, JSON.stringify(options));
  }
});

test("read_token_file_during_rotation_keeps_the_previous_token", (t) => {
  const directory = mkdtempSync(join(tmpdir(), "raftq-token-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const tokenFile = join(directory, "token");
  writeFileSync(tokenFile, "old\n");
  const source = new TokenSource({ tokenFile });
  writeFileSync(tokenFile, "");
  assert.equal(source.current(), "old");
  writeFileSync(tokenFile, "new\n");
  assert.equal(source.current(), "new");
});

test("read_token_file_with_byte_order_mark_decodes_the_token", (t) => {
  const directory = mkdtempSync(join(tmpdir(), "raftq-token-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const tokenFile = join(directory, "token");
  const text = "\ufeffsecret\r\n";
  for (const content of [Buffer.from(text), Buffer.from(text, "utf16le"), Buffer.from(text, "utf16le").swap16()]) {
    writeFileSync(tokenFile, content);
    assert.equal(new TokenSource({ tokenFile }).current(), "secret");
  }
});

test("check_malformed_token_does_not_reveal_the_token", () => {
  assert.throws(
    () => new TokenSource({ token: "top\nsecret" }),
    (error) => error.code === "invalid" && !error.message.includes("secret"),
  );
});
