/** A handler's job, in whose name the handler submits. The cluster rejects a submission that arrives after the job's end. */
export class Sender {
  #hasEnded = false;
  #pending: Set<Promise<unknown>> | undefined;

  constructor(readonly id: number) {}

  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  track(response: Promise<unknown>): void {
    const pending = (this.#pending ??= new Set());
    const forget = (): boolean => pending.delete(response);
    pending.add(response);
    response.then(forget, forget);
  }

  /** Later submissions name no job. Returns a promise only if earlier ones still await their responses. */
  end(): Promise<unknown> | undefined {
    this.#hasEnded = true;
    return this.#pending?.size ? Promise.allSettled(this.#pending) : undefined;
  }
}
