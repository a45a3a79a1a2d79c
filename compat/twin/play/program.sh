#!/bin/sh
# The program of every service in a history. SIGUSR1 is a crash. With an argument, it is a one-off container.
trap 'exit 3' USR1
trap 'exit 0' TERM

# report tells the witness of something that must not happen twice, as a booking in an outside database would.
report() { wget -qO- "http://$WITNESS/$1" || exit 4; }

if [ $# = 0 ]; then
	case $JOB in
	succeeds) report "run/$SERVICE" && exit 0 ;;
	fails) report "run/$SERVICE" && exit 1 ;;
	esac

	# A worker stores the jobs that wait for it and acknowledges them, before it listens.
	for folder in $WORKS_IN; do
		work=work-$SERVICE-$RELEASE
		echo "$work" >"$folder/$work" && report "acknowledge/$work"
	done 2>/dev/null

	[ -z "$CRASHES" ] || exit 1
	mkdir -p /dev/shm/www
	echo "$SERVICE" >/dev/shm/www/index.html
	httpd -p 8000 -h /dev/shm/www || exit 5
fi

# The test finds the process by this name.
printf 'twin-%s' "${1:-server}" >/proc/$$/comm
while :; do
	sleep 1000 &
	wait
done
