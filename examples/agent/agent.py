"""A chat agent as a durable workflow. Each conversation is one job, which streams its replies.

A stub takes the place of the language model, so the example needs no API key.
"""

import os
import re
import time
from collections.abc import Iterator

import raftq

QUEUE = os.environ.get("AGENT_QUEUE", "agent")
IDLE_S = 3600
TOOL_CALLS_MAX = 5

Message = dict[str, str]

client = raftq.Client()


def stub_model(messages: list[Message]) -> Iterator[str]:
    """Yields the tokens of a reply. A reply that starts with `add` is a call of that tool."""
    last = messages[-1]
    numbers = re.findall(r"\d{1,9}", last["text"])
    if last["role"] == "tool":
        reply = f"The sum is {last['text']}."
    elif numbers:
        reply = f"add {' '.join(numbers)}"
    else:
        reply = "Give me some numbers, and I will sum them."

    for token in re.findall(r"\S+ ?", reply):
        time.sleep(0.05)
        yield token


def ask_model(messages: list[Message]) -> str:
    task = raftq.current_task()
    reply = ""
    for token in stub_model(messages):
        task.emit({"job": task.id, "token": token})
        reply += token
    return reply


def add(call: str) -> str:
    return str(sum(map(int, call.split()[1:])))


def answer(task: raftq.Task, turn: int, messages: list[Message]) -> None:
    """Alternates between the model and its tool, until the model replies to the user."""
    for number in range(TOOL_CALLS_MAX):
        reply = task.using(timeout_s=60, retries=3).step(f"model-{turn}-{number}", ask_model, messages)
        messages.append({"role": "assistant", "text": reply})
        if not reply.startswith("add "):
            return
        messages.append({"role": "tool", "text": task.step(f"tool-{turn}-{number}", add, reply)})


# A user is waiting, so a failed call of the model is retried much sooner than by default.
@client.task(queue=QUEUE, backoff={"base_ms": 500, "cap_ms": 5000})
def conversation() -> int:
    """Answers messages until the user leaves, and returns the number of turns."""
    task = raftq.current_task()
    messages: list[Message] = []
    turn = 0
    while True:
        # While the user is thinking, the job holds no worker.
        event, text = task.race(
            {
                "message": task.branch.wait_for(f"message-{turn}", signal="message"),
                "idle": task.branch.sleep(f"idle-{turn}", IDLE_S),
            }
        )
        if event == "idle" or text == "bye":
            return turn

        messages.append({"role": "user", "text": text})
        answer(task, turn, messages)
        turn += 1
