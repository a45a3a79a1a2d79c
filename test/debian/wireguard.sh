# What the kernel's WireGuard costs, and the switch to it under a live connection. machines.sh sources this.
must shoal network create -d overlay sealed
must shoal swarm update --encrypt=false
must shoal network create -d overlay plain
for net in plain sealed; do
	must shoal service create -q --name $net-from --network $net --constraint node.hostname==node1 hello:1
	must shoal service create -q --name $net-to --network $net --constraint node.hostname==node2 --stop-signal KILL \
		busybox sleep 100000
done

wire() { python3 test/debian/wire.py shoal exec "$1-to.1" wget -q -O - "http://$1-from/?in-the-clear"; }
check "a plain network on the wire" "readable [4789" wire plain
check "an encrypted one" "sealed [7946]" wire sealed

# fetch NETWORK prints the seconds that 100 MB take.
fetch() { shoal exec "$1-to.1" time -f %e wget -q -O /dev/null "http://$1-from/zeros?bytes=100000000" 2>&1; }
for _ in 1 2 3 4 5; do
	for net in plain sealed; do
		must fetch $net
		echo "$out" >>"$work/$net.seconds"
	done
done
for net in plain sealed; do
	sort -n "$work/$net.seconds" | xargs |
		awk -v name="$net (${accel%,*})" '{ printf "figure: %s: %.1f MB/s (%.1f to %.1f)\n", name, 100/$3, 100/$5, 100/$1 }'
done

# The download would never end. It is read slowly, since the machines have other work.
must shoal exec -d plain-to.1 sh -c 'wget -q -O - "http://plain-from/zeros?bytes=16000000000" |
	while [ "$(head -c 100000 | wc -c)" = 100000 ]; do echo >>/parts; sleep 0.1; done'
parts() { shoal exec plain-to.1 sh -c 'cat /parts | wc -l'; }
show shoal swarm update --encrypt

# 200 parts are more than the sockets hold. An emulator may need more than a check's minute for them.
first=$(parts)
reached() { got=$(($(parts) - first)); if [ $got -ge "$1" ]; then echo yes; else echo "only $got"; fi; }
for goal in 50 100 150 200; do check "a connection goes on through the switch, for $goal parts" yes reached $goal; done
check "after which that network is encrypted" "sealed [7946]" wire plain
must shoal service rm plain-from plain-to sealed-from sealed-to
