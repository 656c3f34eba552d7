"""Django support: a backend for `django.tasks`, the `raftq_worker` command, and submission on commit.

    INSTALLED_APPS = [..., "raftq.django"]
    TASKS = {"default": {"BACKEND": "raftq.django.backend.RaftqBackend"}}

In Django 5.2, the backend requires `django-tasks`. The other parts also work with the functions of `@client.task` alone.
"""

from ._delay import delay_on_commit
from ._settings import get_client
from ._testing import testing

__all__ = ["delay_on_commit", "get_client", "testing"]
