import { invalid } from "../validate.js";
import { type ConnectionConfig, readTextFile } from "./config.js";

const HEADER_SAFE = /^[\x21-\x7e]+$/;

/** Provides the current token. Errors never contain the token. */
export class TokenSource {
  readonly #file: string | undefined;
  #token: string | undefined;

  constructor({ token, tokenFile }: ConnectionConfig) {
    this.#file = tokenFile;
    if (tokenFile !== undefined) this.#token = readToken(tokenFile);
    else if (token !== undefined) this.#token = checkToken("token", token);
  }

  current(): string | undefined {
    try {
      if (this.#file !== undefined) this.#token = readToken(this.#file);
    } catch {
      // The file can be missing or empty during a rotation. The server decides whether the previous token is valid.
    }
    return this.#token;
  }
}

function readToken(path: string): string {
  return checkToken("tokenFile", readTextFile("tokenFile", path));
}

function checkToken(field: string, text: string): string {
  const token = text.trim();
  if (HEADER_SAFE.test(token)) return token;
  throw invalid(field, "expected one word of printable ASCII; use the output of `raftq token create`");
}
