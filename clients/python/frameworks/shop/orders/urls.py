"""A task outside a `tasks` module."""

from django.tasks import task

urlpatterns = []


@task
def greet(name: str) -> str:
    return f"hello, {name}"
