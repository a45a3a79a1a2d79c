# A new task becomes healthy when it is the primary or streams from the primary, so a rolling update waits for that.
# From then on only Patroni itself must work, because Shoal replaces an unhealthy task, and a standby that has lost
# its primary is needed for the failover.
set -eu

if [ ! -e /tmp/joined ]; then
	curl -fs -o /dev/null http://127.0.0.1:8008/primary ||
		psql -Atc 'SELECT status FROM pg_stat_wal_receiver' | grep -qx streaming
	touch /tmp/joined
fi

curl -fsS http://127.0.0.1:8008/liveness
