// A new job from the page: what one would type in a terminal. It opens at once, with its output while it runs.

import { ask } from "../shared/api.js";
import { action, form } from "../shared/dom.js";
import { guarded } from "../shared/permissions.js";
import { functionForm, jobTypeSwitch } from "./submit-function.js";

export const newJob = () => guarded(action("New job", async function commandForm() {
  const fields = [{ name: "shell", label: "Command", hint: "./extract --all", type: "command" }, { name: "cwd", label: "Working directory", hint: "/srv/etl" }, { name: "queue", label: "Queue", value: "default" }];
  await form("New job", "Submit", fields, async ({ shell, cwd, queue }) => {
    const { results: [job] } = await ask("/v1/jobs", "POST", { shell, cwd: cwd.trim() || undefined, queue: queue.trim() });
    if (!job.ok) throw new Error(job.error.message);
    location.hash = `#/jobs/${job.id}`;
  }, { about: jobTypeSwitch("Command", () => functionForm(commandForm)) });
}), "submit");
