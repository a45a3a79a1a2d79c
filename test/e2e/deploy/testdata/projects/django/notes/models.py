from django.db import models


class Note(models.Model):
    attachment = models.FileField()
    processed = models.BooleanField(default=False)
