/** Logs and ends the process from the lease thread, without help from the application's event loop. */

import { writeSync } from "node:fs";
import { pause } from "../signals.js";

/** How long the process has to end before a harsher method follows. */
const EXIT_TIMEOUT_MS = 2_000;

/** A thread's `console` writes through the main thread, which might be blocked. */
export function logSynchronously(message: string): void {
  try {
    writeSync(2, `raftq: ${message}\n`);
  } catch {
    // A full or closed pipe must not stop the renewals.
  }
}

/** Ends the process if the session, which was asked to exit, has not done so in time. */
export async function forceExit(): Promise<void> {
  await pause(EXIT_TIMEOUT_MS);
  process.kill(process.pid, "SIGKILL");

  // Linux ignores that signal for a container's first process. The inspector can still interrupt its JavaScript.
  const { Session } = await import("node:inspector");
  const inspector = new Session();
  inspector.connectToMainThread();
  inspector.post("Runtime.evaluate", { expression: "process.exit(1)" });
  await pause(EXIT_TIMEOUT_MS);
  inspector.disconnect();
}
