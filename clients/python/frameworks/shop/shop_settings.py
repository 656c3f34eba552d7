SECRET_KEY = "test"
INSTALLED_APPS = ["orders", "raftq.django"]
ROOT_URLCONF = "orders.urls"
# Persistent connections without health checks are the hardest case, because a dead connection survives until a query fails.
DATABASES = {
    alias: {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "CONN_MAX_AGE": None} for alias in ("default", "audit")
}
DATABASES["pooled"] = {**DATABASES["default"], "CONN_MAX_AGE": 0, "CONN_HEALTH_CHECKS": True}
DATABASES["pooled"]["OPTIONS"] = {"pool": {"min_size": 1, "max_size": 1, "timeout": 120}, "application_name": "pool"}
TASKS = {
    "immediate": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend", "QUEUES": ["inline"]},
    "default": {"BACKEND": "raftq.django.backend.RaftqBackend", "QUEUES": ["default", "urgent", "idle"]},
    "outbox": {"BACKEND": "raftq.django.backend.RaftqBackend", "OPTIONS": {"OUTBOX": "default"}},
    "retrying": {
        "BACKEND": "raftq.django.backend.RaftqBackend",
        "QUEUES": [],
        "OPTIONS": {"ENQUEUE_ON_COMMIT": False, "JOB": {"retries": 1, "backoff": {"base_ms": 1, "cap_ms": 1}}},
    },
}
