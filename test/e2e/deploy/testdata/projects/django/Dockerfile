FROM python:3.11
ENV PYTHONUNBUFFERED=1
# In place of pip install, which would compile these modules too.
RUN python -c "import django.core.wsgi, django.core.management.commands.migrate, django.shortcuts, \
    django.db.backends.postgresql.base, gunicorn.app.wsgiapp, gunicorn.workers.sync"
WORKDIR /app
COPY . .
RUN mkdir -p media logs
EXPOSE 8000
