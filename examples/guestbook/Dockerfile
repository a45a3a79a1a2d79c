FROM python:3.11
WORKDIR /app
COPY requirements.txt .
RUN pip install --no-cache-dir -r requirements.txt
COPY . .
USER 1000
CMD ["python", "-m", "gunicorn", "--bind", ":8000", "--access-logfile", "-", "app:app"]
