import { type ConnectionConfig, readTextFile } from "./config.js";

const PEM_END = "-----END CERTIFICATE-----";

/** Provides the current CAs. */
export class CaSource {
  readonly #file: string | undefined;
  #pem: string | undefined;

  constructor({ ca, caFile }: ConnectionConfig) {
    this.#file = caFile;
    this.#pem = ca;
  }

  current(): string | undefined {
    try {
      const text = this.#file === undefined ? "" : readTextFile("caFile", this.#file);
      if (text.includes(PEM_END)) this.#pem = text;
    } catch {
      // The file can be missing while it is being replaced.
    }
    return this.#pem;
  }
}
