#!/bin/sh
# A bank in SQLite and one in PostgreSQL, whose write-ahead log is on a volume of its own. The accounts add up to 0, and
# every transfer takes the next number. Each commit is confirmed in /acks as NUMBER|CONTAINER|UNIX-MILLISECONDS.
set -eu
exec 2>&1
PATH=$(echo /server/usr/lib/postgresql/*/bin /usr/lib/postgresql/*/bin | tr ' ' :):/bin:/usr/bin
export PGDATA=/pg/data PGHOST=/tmp PGUSER=nobody PGDATABASE=postgres

lite() { sqlite3 -bail -cmd '.timeout 60000' -cmd 'pragma synchronous=off' /lite/bank.db "$@"; }
pg() { psql -qAt -v ON_ERROR_STOP=1 "$@"; }
as_nobody() { su -p -s /bin/sh nobody -c "$*"; }

if [ "${1-}" = check ]; then
	balanced='select (select sum(v) from account), (select max(n) - count(*) from transfer)'
	echo $(lite "pragma integrity_check; $balanced") $(pg -c "$balanced") \
		$(pg -c "select * from verify_heapam('account')" -c "select bt_index_check('transfer_pkey', true)")
	exit
fi

transfers() {
	while sleep 0.05; do
		echo "begin; update account set v = v - 7 where id = $((RANDOM % 5000 + 1));
			update account set v = v + 7 where id = $((RANDOM % 5000 + 1));
			insert into transfer select coalesce(max(n), 0) + 1 from transfer; commit;
			select max(n), '$HOSTNAME', cast($1 as bigint) from transfer;"
	done
}

schema='create table account(id integer primary key, v integer, pad text); create table transfer(n integer primary key)'
if [ ! -d $PGDATA ]; then
	chown nobody /pg /wal
	as_nobody initdb --no-sync --data-checksums --auth trust --waldir /wal/log --wal-segsize 1
fi

# A lab's machines share the page cache, so syncs would only take time.
rm -f $PGDATA/postmaster.pid
as_nobody "pg_ctl start -o '-k /tmp -c listen_addresses= -c fsync=off -c jit=off -c shared_buffers=1MB'"

if [ ! -f /lite/bank.db ]; then
	pg -c "create extension amcheck; $schema" \
		-c "insert into account select i, 0, repeat(md5(i::text), 30) from generate_series(1, 5000) i"
	lite "pragma journal_mode=wal; $schema;
		insert into account select value, 0, hex(randomblob(500)) from generate_series(1, 5000)"
fi

transfers "(julianday('now') - 2440587.5) * 86400000" | lite >>/acks/sqlite &
transfers "extract(epoch from clock_timestamp()) * 1000" | pg >>/acks/postgres
