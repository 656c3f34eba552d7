"""`manage.py raftq_worker`, which runs the project's tasks."""

from __future__ import annotations

import os
import sys
from argparse import ArgumentParser
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError, handle_default_options

from ....functions.loader import LoadError
from ..._startup import Project


class Command(BaseCommand):
    """Replaces its process with `raftq-python worker`, so that signals and exit codes are the same for both commands."""

    help = "Runs the project's tasks. Also accepts the options of `raftq-python worker`, such as --queue, --slots and --reload."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.allow_abbrev = False
        parser.add_argument("--backend", default="default", help="the entry of the TASKS setting (default: %(default)s)")
        parser.add_argument(
            "--import", dest="modules", action="append", default=[], metavar="MODULE", help="another module with tasks"
        )

    def run_from_argv(self, argv: list[str]) -> None:
        """Like Django's method, but leaves unknown options to the worker."""
        self._called_from_command_line = True
        options, worker_options = self.create_parser(argv[0], argv[1]).parse_known_args(argv[2:])
        handle_default_options(options)

        try:
            self.execute(*worker_options, **vars(options))
        except CommandError as error:
            if options.traceback:
                raise
            self.stderr.write(str(error))
            sys.exit(error.returncode)

    def handle(self, *worker_options: str, **options: Any) -> None:
        if not self._called_from_command_line:
            raise CommandError(
                "cannot start the worker with call_command: it would replace this process; "
                "run `manage.py raftq_worker`, or use raftq.django.testing() in tests"
            )

        project = Project(options["backend"], options["modules"], [os.path.abspath(entry) for entry in sys.path])
        try:
            project.load()
        except (LoadError, ImproperlyConfigured) as error:
            raise CommandError(str(error), returncode=2) from None

        command = [sys.executable, "-m", "raftq", "worker", *worker_options]
        sys.stdout.flush()
        os.execve(sys.executable, command, project.environment())  # noqa: S606  No shell is needed.
