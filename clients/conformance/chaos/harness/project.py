"""A random script of keyed tables, pipelines and merges, which can also be written as a Makefile.

A job waits for a replaced job to stop only if the two have the same key, so no other jobs share a target. The first key
of each group stays, because `--prune` never removes every key.
"""

import json
import random
from dataclasses import dataclass, field

#: A job with this label fails.
BAD = "bad"
SUCCESS = ["success"]


@dataclass
class Rule:
    """The file `target` gets the label, and a checksum of the files of its prerequisites."""

    target: str
    label: str
    prerequisites: list[str]


@dataclass
class Command:
    arguments: list[str]
    stdin: str = ""
    exit_codes: tuple[int, ...] = (0,)


class Names:
    def __init__(self, choices: random.Random) -> None:
        self.choices = choices
        self._count = 0

    def fresh(self) -> str:
        self._count += 1
        return f"x{self._count}"

    def label(self) -> str:
        """Returns one of few labels, so that edits also restore earlier ones."""
        return self.choices.choice(["a", "b", "c", BAD])


@dataclass
class Row:
    label: str = "a"
    children: int = 0


@dataclass
class Table:
    group: str
    inputs: list[str]
    rows: dict[str, Row]
    version: str = "v"

    def edit(self, names: Names, earlier: list[str]) -> None:
        choices = names.choices
        sample = choices.choice(list(self.rows))
        is_first = sample == next(iter(self.rows))
        match choices.choice(["label", "children", "children", "add", "remove", "rename", "command", "inputs"]):
            case "label":
                self.rows[sample].label = names.label()
            case "children":
                self.rows[sample].children = (self.rows[sample].children + choices.randint(1, 2)) % 3
            case "remove" if not is_first:
                del self.rows[sample]
            case "rename" if not is_first:
                self.rows[names.fresh()] = self.rows.pop(sample)
            case "command":
                self.version = names.fresh()
            case "inputs":
                self.inputs = choices.sample(earlier, min(len(earlier), choices.randint(0, 1)))
            case _:
                self.rows[names.fresh()] = Row()

    def repair(self) -> None:
        for row in self.rows.values():
            row.label = row.label.replace(BAD, "fixed")

    def command(self) -> Command:
        lines = ["sample,label,children", *(f"{sample},{row.label},{row.children}" for sample, row in self.rows.items())]
        job = ["sh", "job.sh", "{sample}", f"{{label}}-{self.version}", str(len(self.inputs)), "{children}", self.group]
        flags = ["--group", self.group, "--key", "sample", "--table", "-", *depends_flags(self.inputs)]
        return Command([*flags, "--", *job], "\n".join(lines))

    def add_rules(self, rules: list[Rule], members: dict[str, list[str]]) -> None:
        inputs = [target for group in self.inputs for target in members[group]]
        own = []
        for sample, row in self.rows.items():
            label = f"{row.label}-{self.version}"
            own.append(Rule(sample, label, inputs))
            own += [Rule(f"{sample}.{child}.{label}", label, []) for child in range(1, row.children + 1)]

        rules += own
        members[self.group] = [rule.target for rule in own]


@dataclass
class Fanout:
    """Each row submits a table of parts, whose keys and commands stay the same when the row's file changes.

    The rows with several parts also share one reference.
    """

    group: str
    rows: dict[str, Row]
    parts_group: str

    def edit(self, names: Names, _earlier: list[str]) -> None:
        choices = names.choices
        sample = choices.choice(list(self.rows))
        is_first = sample == next(iter(self.rows))
        match choices.choice(["label", "label", "label", "parts", "remove", "add", "group"]):
            case "label":
                self.rows[sample].label = names.label()
            case "parts":
                self.rows[sample].children = 3 - self.rows[sample].children
            case "group":
                self.parts_group = f"{self.group}.parts" if self.parts_group == self.group else self.group
            case "remove" if not is_first:
                del self.rows[sample]
            case _:
                self.rows[names.fresh()] = Row(children=1)

    def repair(self) -> None:
        for row in self.rows.values():
            row.label = row.label.replace(BAD, "fixed")

    def command(self) -> Command:
        lines = ["sample,label,parts", *(f"{sample},{row.label},{row.children}" for sample, row in self.rows.items())]
        job = ["sh", "job.sh", "{sample}", "{label}", "0", "0", self.parts_group, "{parts}"]
        flags = ["--group", self.group, "--key", "sample", "--table", "-"]

        # A merge does not wait for the jobs that have yet to be submitted to another group.
        waiting = [] if self.parts_group == self.group else ["--wait"]
        return Command([*flags, *waiting, "--", *job], "\n".join(lines), (0, 1) if waiting else (0,))

    def add_rules(self, rules: list[Rule], members: dict[str, list[str]]) -> None:
        members[self.group] = list(self.rows)
        members[f"{self.group}.parts"] = []
        for sample, row in self.rows.items():
            parts = [f"{sample}.{part}.{self.parts_group}" for part in range(1, row.children + 1)]
            rules += [Rule(sample, row.label, []), *(Rule(part, "part", [sample]) for part in parts)]
            members[self.parts_group] += parts

        if any(row.children > 1 for row in self.rows.values()):
            reference = f"reference.{self.parts_group}"
            rules.append(Rule(reference, "shared", []))
            members[self.parts_group].append(reference)


@dataclass
class Step:
    groups: list[str]
    label: str = "a"
    after: list[str] = field(default_factory=list)


@dataclass
class Pipeline:
    """The first step and an anchor keep both groups in the file, and a final step merges the second group."""

    group: str
    steps: dict[str, Step]

    @property
    def side(self) -> str:
        return f"{self.group}.side"

    def edit(self, names: Names, _earlier: list[str]) -> None:
        choices = names.choices
        order = list(self.steps)
        name = choices.choice(order)
        is_first = name == order[0]
        match choices.choice(["label", "add", "remove", "rename", "groups", "groups", "inputs"]):
            case "label":
                self.steps[name].label = names.label()
            case "remove" if not is_first:
                self._remove(name)
            case "rename" if not is_first:
                self.steps[names.fresh()] = self._remove(name)
            case "groups" if not is_first:
                self.steps[name].groups = choices.sample([self.group, self.side], choices.randint(1, 2))
            case "inputs" if not is_first:
                self.steps[name].after = choices.sample(order[: order.index(name)], choices.randint(0, 1))
            case _:
                self.steps[names.fresh()] = Step([choices.choice([self.group, self.side])], after=[name])

    def _target(self, name: str) -> str:
        return f"{name}.{self.steps[name].groups[0]}"

    def _remove(self, name: str) -> Step:
        for step in self.steps.values():
            step.after = [other for other in step.after if other != name]
        return self.steps.pop(name)

    def repair(self) -> None:
        for step in self.steps.values():
            step.label = step.label.replace(BAD, "fixed")

    def command(self) -> Command:
        specs = [spec_of("anchor", "anchor", "a", [self.side], [])]
        for name, step in self.steps.items():
            specs.append(spec_of(name, self._target(name), step.label, step.groups, [f"@{other}" for other in step.after]))
        specs.append(spec_of("sum", "sum", "a", [f"{self.group}.sum"], [f"group:{self.side}"]))
        return Command(["--key", "as", "--file", "-"], "\n".join(specs))

    def add_rules(self, rules: list[Rule], members: dict[str, list[str]]) -> None:
        side = [self._target(name) for name, step in self.steps.items() if self.side in step.groups]
        rules += [Rule(self._target(name), step.label, [*map(self._target, step.after)]) for name, step in self.steps.items()]
        rules += [Rule("anchor", "a", []), Rule("sum", "a", ["anchor", *side])]
        members[self.group] = [self._target(name) for name, step in self.steps.items() if self.group in step.groups]


@dataclass
class Merge:
    """A merge in the group of its input is not among that group's results."""

    group: str
    inputs: list[str]
    name: str
    label: str = "a"

    def edit(self, names: Names, earlier: list[str]) -> None:
        choices = names.choices
        match choices.choice(["label", "label", "rename", "inputs"]):
            case "rename" if self.group in self.inputs:
                self.name = names.fresh()
            case "inputs" if self.group not in self.inputs:
                self.inputs = choices.sample(earlier, choices.randint(1, min(len(earlier), 2)))
            case _:
                self.label = names.label()

    def repair(self) -> None:
        self.label = self.label.replace(BAD, "fixed")

    def command(self) -> Command:
        flags = ["--group", self.group, "--key", self.name, *depends_flags(self.inputs)]
        return Command([*flags, "--", "sh", "job.sh", self.name, self.label, "1"])

    def add_rules(self, rules: list[Rule], members: dict[str, list[str]]) -> None:
        rules.append(Rule(self.name, self.label, [target for group in self.inputs for target in members[group]]))
        members.setdefault(self.group, [self.name])


@dataclass
class Project:
    stages: list[Table | Fanout | Pipeline | Merge]

    @classmethod
    def start(cls, group: str, names: Names) -> "Project":
        steps = f"{group}.steps"
        fan = f"{group}.fan"
        first = names.fresh()
        return cls(
            [
                Table(group, [], {names.fresh(): Row(), names.fresh(): Row(children=2)}),
                Merge(group, [group], names.fresh()),
                Pipeline(steps, {first: Step([steps]), names.fresh(): Step([steps, f"{steps}.side"], after=[first])}),
                Table(f"{group}.rows", [steps], {names.fresh(): Row()}),
                Merge(f"{group}.all", [group, f"{group}.rows"], names.fresh()),
                Fanout(fan, {names.fresh(): Row(children=2), names.fresh(): Row(children=2)}, f"{fan}.parts"),
                Merge(f"{fan}.all", [fan, f"{fan}.parts"], names.fresh()),
            ]
        )

    def edit(self, names: Names, position: int) -> None:
        earlier = list(dict.fromkeys(stage.group for stage in self.stages[:position]))
        self.stages[position].edit(names, earlier)

    def rules(self) -> list[Rule]:
        rules: list[Rule] = []
        members: dict[str, list[str]] = {}
        for stage in self.stages:
            stage.add_rules(rules, members)
        return rules

    def makefile(self) -> str:
        rules = self.rules()
        lines = [f"all: {' '.join(rule.target for rule in rules)}"]
        for rule in rules:
            lines.append(f"{rule.target}: {' '.join(rule.prerequisites)}")
            lines.append(f'\techo "$@:{rule.label}:$$(cat /dev/null $^ | sort | cksum)" >$@')
        return "\n".join(lines) + "\n"


def depends_flags(groups: list[str]) -> list[str]:
    return [f"--depends=group:{group}:success" for group in groups]


def spec_of(name: str, target: str, label: str, groups: list[str], inputs: list[str]) -> str:
    argv = ["sh", "job.sh", target, label, str(len(inputs))]
    return json.dumps({"as": name, "groups": groups, "argv": argv, "depends": [[on, SUCCESS] for on in inputs]})
