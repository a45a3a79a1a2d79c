# One image for all three services, from Debian's packages.
FROM debian:12-slim

RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
      postgresql-15 patroni python3-etcd etcd-server etcd-client haproxy curl \
 && rm -rf /var/lib/apt/lists/*

# The ID is fixed, so that a rebuilt image can still read the volumes. A new volume takes its owner from /data.
RUN useradd --uid 1000 --user-group patroni && install -d -o patroni -g patroni /data

ENV PATH=/usr/lib/postgresql/15/bin:$PATH LANG=C.UTF-8
USER patroni
