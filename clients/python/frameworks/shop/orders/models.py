from django.db import models


class Order(models.Model):
    item = models.TextField()


class Event(models.Model):
    task_id = models.TextField()
    status = models.TextField()
