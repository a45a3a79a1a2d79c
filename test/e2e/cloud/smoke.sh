#!/bin/sh
# The story of "shoal cloud": create a swarm, deploy the guestbook, replace its server under a writer, grow, lose a
# server, replace it, drill, shrink, restore, and remove everything. make cloud-smoke runs it on a real account, and
# test/e2e/cloud/cloud_test.go on mocks.
#
#   PROVIDER    aws or hetzner, with the usual credentials in the environment
#   LARGER      the type of the server that replaces the first one
#   LOCATION    optional
#   REPOSITORY  the address of an empty backup repository, with KEY_FILE if it needs a key. Its backups
#               stay there. Without it there is no drill
#   RECORDING   a new file for the requests and responses, without secrets, which make cloud-replay reads
#   YES         skips the question
#   POWER_OFF   a command that makes the server at an address fail; by default its daemon is stopped
set -eu

: "${PROVIDER:?set it to aws or hetzner}" "${LARGER:?set it to a type of server, such as t3.large on AWS}"
name=${NAME:-smoke-$(date +%s)}
account="--provider $PROVIDER ${LOCATION:+--location $LOCATION}"
key_file=${KEY_FILE:+$(cd "$(dirname "$KEY_FILE")" && pwd)/$(basename "$KEY_FILE")}
writer=''

if [ -n "${RECORDING:-}" ]; then
	[ ! -e "$RECORDING" ] || { echo "$RECORDING exists: set RECORDING to a new file" >&2; exit 1; }
	SHOAL_CLOUD_RECORD=$(cd "$(dirname "$RECORDING")" && pwd)
	export SHOAL_CLOUD_RECORD="$SHOAL_CLOUD_RECORD/$(basename "$RECORDING")"
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -R "$(dirname "$0")/../../../examples/guestbook/." "$work/cafe"
cd "$work/cafe"
export DOCKER_CONFIG="$work/config" # the user's contexts stay as they are
unset DOCKER_HOST DOCKER_CONTEXT SHOAL_HOST SHOAL_NODE SHOAL_TOKEN

step() { printf '\n== %s %s\n' "$(date +%T)" "$*"; }

fail() {
	echo "FAILED: $*" >&2
	exit 1
}

# retry COMMAND... gives a command five minutes to succeed.
retry() {
	deadline=$(($(date +%s) + 300))
	until "$@" >"$work/retry.log" 2>&1; do
		[ "$(date +%s)" -lt $deadline ] || fail "$* $(cat "$work/retry.log")"
		sleep 2
	done
}

clean_up() {
	status=$?
	trap - EXIT
	[ -z "$writer" ] || kill "$writer"
	for swarm in "$name-drill" "$name-new" "$name"; do
		step "Remove $swarm"
		shoal --context "$swarm" stack unprotect cafe >/dev/null 2>&1 || true
		shoal cloud rm $account --yes --allow data,protected "$swarm" && continue
		echo "STILL BILLED. Run: shoal cloud rm $account --allow data,protected $swarm" >&2
		status=1
	done

	rm -rf "$work"
	[ $status != 0 ] || step "The story has passed."
	[ -z "${RECORDING:-}" ] || echo "To check the mocks, run: make cloud-replay RECORDING=$RECORDING"
	exit $status
}

# servers FIELD prints a field of each server, the oldest first.
servers() {
	shoal cloud ls --format '{{range .Members}}{{if ne .Status "deleting"}}{{with .Server}}{{.'"$1"'}} {{end}}{{end}}{{end}}'
}

has_status() { [ "$(shoal cloud ls --format '{{range .Members}}{{if .Node}}{{.Status}} {{end}}{{end}}')" = "$1 " ]; }

has_replica() { shoal volume ls --swarm | grep -q '^cafe_data .* ago'; }

# kill_at WORD ARG... runs shoal, and kills it as soon as it has printed the word.
kill_at() {
	word=$1
	shift
	: >"$work/killed.log"
	shoal "$@" >>"$work/killed.log" 2>&1 &
	client=$!
	while kill -0 $client 2>/dev/null && ! grep -q "$word" "$work/killed.log"; do sleep 0.1; done

	kill -9 $client 2>/dev/null || true
	wait $client || [ $? = 137 ] || fail "$(cat "$work/killed.log")"
	cat "$work/killed.log"
	echo "(killed)"
}

# write adds rows, and notes those that the site has confirmed.
write() {
	row=0
	until [ -e "$work/stop" ]; do
		row=$((row + 1))
		if curl -fsS -m 20 -o /dev/null -d "text=row-$row" "$site"; then result=confirmed; else result=failed; fi
		echo "row-$row" >>"$work/$result"
		sleep 0.5
	done
}

check_rows() {
	shoal compose exec -T db psql -U postgres -Atc 'select text from entries' >"$work/stored" </dev/null
	! grep -vxFf "$work/stored" "$work/confirmed" || fail "these confirmed rows are lost"
}

restore() {
	shoal cloud create $account --yes --restore "$REPOSITORY" --password-file "$work/password" \
		${key_file:+--key-file "$key_file"} "$@"
}

check_site() {
	retry curl -fsS -m 20 "$site"
	check_rows
	[ "$(shoal cloud ls --format '{{.Address}}')" = "$address" ] || fail "the address has changed"
}

stop_daemon() { ssh "$(servers User | cut -d' ' -f1)@$1" '$([ "$(id -u)" = 0 ] || echo sudo) systemctl stop shoal'; }

step "What this costs"
if shoal cloud ls $account --name "$name" >/dev/null 2>&1; then fail "the account already has a swarm $name"; fi
shoal cloud create $account --dry-run --managers 3 --workers 1 --type "$LARGER" "$name"
echo "The story rents no more than that at a time, for about an hour. Expect 1/700 of the monthly price for each hour."
if [ -z "${YES:-}" ]; then
	printf 'Go on? [y/N] '
	read -r answer
	[ "$answer" = y ] || exit 1
fi
trap clean_up EXIT
trap 'exit 1' INT TERM HUP

step "Create one server"
shoal cloud create $account --yes "$name"
shoal cloud ls
address=$(shoal cloud ls --format '{{.Address}}')
site=http://$address:8080/

step "Deploy the guestbook"
shoal deploy </dev/null
retry curl -fsS -m 20 "$site"

if [ "$PROVIDER" = hetzner ]; then # on AWS, the console needs a host name that points to the load balancer
	shoal console serve --self-signed
	token=$(shoal token create --role viewer:cafe smoke)
fi

step "Replace the server under a writer, and kill the client three times"
first=$(servers Name)
shoal service update --detach --constraint-add "node.hostname==$(shoal info --format '{{.Name}}')" cafe_db
shoal volume create scratch
! shoal cloud replace --yes --type "$LARGER" $first || fail "a volume that does not move was deleted"
shoal volume rm scratch

: >"$work/failed"
write &
writer=$!
retry test -s "$work/confirmed"
for word in Waiting Copying Deleting; do kill_at $word cloud replace --yes --type "$LARGER" $first; done
shoal cloud replace --yes --type "$LARGER" $first
retry curl -fsS -m 20 "$site"
touch "$work/stop"
wait $writer
writer=''
[ "$(servers Type)" = "$LARGER " ] || fail "the servers have the types $(servers Type)"
check_site
[ -z "${token:-}" ] || retry env SHOAL_TOKEN="$token" shoal service ls
echo "$(wc -l <"$work/confirmed") writes were confirmed, and are all there. $(wc -l <"$work/failed") requests failed."

step "Grow to three managers"
shoal cloud scale --yes --managers 3
retry has_status "ready ready ready"

step "Lose the server that has the database and the context, and replace it"
shoal service update --detach --constraint-rm "$(shoal service inspect cafe_db \
	--format '{{index .Spec.TaskTemplate.Placement.Constraints 0}}')" cafe_db
shoal volume update --copies 1 cafe_data
retry has_replica
lost=$(servers Name | cut -d' ' -f1)
${POWER_OFF:-stop_daemon} "$(servers Address | cut -d' ' -f1)"
retry has_status "down ready ready"
shoal cloud ls
retry shoal volume recover --yes cafe_data
shoal cloud replace --yes --allow data "$lost"
retry has_status "ready ready ready"
check_site

if [ -n "${REPOSITORY:-}" ]; then
	step "Back up, and drill on a new server"
	[ -z "$key_file" ] || shoal secret create backup-key "$key_file"
	shoal backup create --all ${key_file:+--key-secret backup-key} offsite "$REPOSITORY"
	shoal backup password offsite >"$work/password"
	retry shoal backup status
	restore --drill "$name-drill"
else
	step "No drill and no restore, because REPOSITORY is not set"
fi

step "Shrink to one manager"
shoal cloud scale --yes --managers 1
retry has_status ready
check_site

step "Refuse to remove a protected stack"
shoal stack protect cafe
! shoal cloud rm --yes --allow data "$name" || fail "a protected stack was deleted"

if [ -n "${REPOSITORY:-}" ]; then
	step "Delete the swarm, and restore it on a new server"
	shoal stack unprotect cafe
	shoal cloud rm --yes --allow data "$name"
	restore "$name-new"
	retry has_status ready
	check_rows
fi
