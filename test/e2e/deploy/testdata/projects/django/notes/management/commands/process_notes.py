import time

from django.core.management.base import BaseCommand
from django.db import connection

from notes.models import Note


class Command(BaseCommand):
    help = "Processes new notes in the background."

    def handle(self, *args, **options):
        while "notes_note" not in connection.introspection.table_names():
            self.stdout.write("Waiting for migrations")
            time.sleep(2)

        self.stdout.write("Worker started")
        while True:
            Note.objects.filter(processed=False).update(processed=True)
            time.sleep(1)
