import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeJson, encodeJson } from "../dist/json.js";
import { describeError, truncate } from "../dist/worker/text.js";

test("round_trip_large_numbers_keeps_value_and_type", () => {
  const value = [2n ** 64n - 1n, -(2n ** 63n), 2n ** 53n, Number.MAX_SAFE_INTEGER, 1e17, -1e300, 0.12345678901234568];
  assert.deepEqual(decodeJson(encodeJson(value, "payload")), value);
});

test("round_trip_digits_inside_strings_stay_strings", () => {
  const value = {
    "12345678901234567890": 'a\\" 12345678901234567890 \0',
    escapes: '"\n'.repeat(500_000),
    n: 2n ** 60n,
  };
  assert.deepEqual(decodeJson(encodeJson(value, "payload")), value);
});

test("round_trip_large_integer_beside_floats_and_wide_characters_keeps_every_value", () => {
  const value = { "€": [0.12345678901234568, "😀", 2n ** 63n, 1234567890123456.5, 10n ** 400n, "é"] };
  assert.deepEqual(decodeJson(encodeJson(value, "payload")), value);
});

test("encode_lossy_value_is_invalid", () => {
  const cycle = {};
  cycle.self = cycle;
  for (const value of [NaN, [Infinity], new Map(), { set: new Set() }, { late: Promise.resolve() }, () => 1, cycle]) {
    assert.throws(() => encodeJson(value, "payload"), { code: "invalid", details: { field: "payload" } });
  }
});

test("truncate_long_or_broken_text_is_valid_utf8_within_the_limit", () => {
  for (const text of ["x".repeat(5000), "😀".repeat(5000), `ab${"€".repeat(5000)}`, "half \ud83d"]) {
    assert.ok(Buffer.byteLength(truncate(text)) <= 4096);
    assert.ok(truncate(text).isWellFormed());
  }
  assert.equal(truncate("x".repeat(4096)), "x".repeat(4096));
});

test("describe_error_includes_causes_but_no_properties", () => {
  const cause = Object.assign(new Error("refused"), { headers: { authorization: "secret" } });
  const error = new Error("cannot send", { cause });
  cause.cause = error;
  assert.match(describeError(error), /^Error: cannot send[^]*Caused by: Error: refused/);
  assert.doesNotMatch(describeError(error), /secret/);
  assert.equal(describeError(undefined), "undefined");
});
