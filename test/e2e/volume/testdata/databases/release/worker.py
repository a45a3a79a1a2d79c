"""Takes jobs from Redis, and notes each in /data/done. A job stays in the list "taken" until then."""
import os
import socket
import time


def call(redis, command):
    """Returns the text or the number that Redis answers, or None."""
    redis.write(command.encode() + b"\r\n")
    redis.flush()
    line = redis.readline()
    if not line or line.startswith(b"-"):
        raise OSError(line)
    if line[1:3] == b"-1":
        return None
    return (redis.readline() if line.startswith(b"$") else line[1:]).decode().strip()


with open("/data/done", "a") as done:
    while True:
        try:
            with socket.create_connection(("redis", 6379), 5) as s, s.makefile("rwb") as redis:
                while True:
                    if job := call(redis, "blmove jobs taken left right 1"):
                        print(job, file=done, flush=True)
                        os.fsync(done)
                        call(redis, f"lrem taken 1 {job}")
        except OSError:
            time.sleep(0.5)
