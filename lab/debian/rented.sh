# Two servers from the disks in $disks, and what is around them. machines.sh and takeover.sh source this.
work=$disks/work
site=http://203.0.113.254:8080

# on N COMMAND... runs a command line on a machine, over a connection that stays open.
on() {
	host=root@203.0.113.$1
	shift
	ssh -o ControlMaster=auto -o ControlPath="$work/%n" -o ControlPersist=yes "$host" "$@"
}

# show COMMAND... must succeed. Its output is printed for a person to read, and left in $shown.
show() {
	echo "\$ $*"
	shown=$("$@" 2>&1)
	status=$?
	echo "$shown" | sed 's/^/  /'
	[ $status = 0 ] || { echo "FAILED: exit code $status"; journalctl -u shoal --no-pager -n 20; exit 1; }
}

journalctl() { for n in 1 2; do on $n journalctl "$@" | tail -n 10; done; }

# publish PROGRAMS VERSION adds a release to the site.
publish() {
	rm -rf "$work/out" &&
		bin/pack -fast -formats tar.zst,deb,client -bin "$1" -version "$2" -key "$work/key" -out "$work/out" linux/amd64 &&
		bin/mksite -partial -dir "$work/site" -from "$work/out" -key "$work/key" -openpgp-keys test@example.com
}

rm -rf "$work" && mkdir -p "$work/site" "$work/home/.local/bin" && mkdir -m 700 "$work/gnupg"
export HOME="$work/home" GNUPGHOME="$work/gnupg" SHOAL_PUBLISHER="$work/publisher.conf"
export PATH="$HOME/.local/bin:$PATH"
unset DOCKER_HOST SHOAL_HOST http_proxy https_proxy HTTP_PROXY HTTPS_PROXY

ssh-keygen -q -t ed25519 -N '' -f "$work/key"
printf 'site %s\nkey %s\n' $site "$(cat "$work/key.pub")" >"$SHOAL_PUBLISHER"
gpg -q --batch --passphrase '' --quick-generate-key test@example.com rsa3072 sign never 2>/dev/null

# ssh takes its home from /etc/passwd.
printf '#!/bin/sh\nexec %s -F %s "$@"\n' "$(command -v ssh)" "$work/ssh_config" >"$HOME/.local/bin/ssh"
chmod +x "$HOME/.local/bin/ssh"
hash -r
printf '%s\n' "UserKnownHostsFile $work/known_hosts" 'BatchMode yes' 'IdentitiesOnly yes' >"$work/ssh_config"

ip link set lo up
ip link add switch up type bridge
ip addr add 203.0.113.254/24 dev switch
busybox httpd -f -p 8080 -h "$work/site" &
bin/lab registry -listen 203.0.113.254:5000 &

for n in 1 2; do
	printf 'Host 203.0.113.%s\nIdentityFile %s\n' $n "$disks/node$n/key" >>"$work/ssh_config"
	echo "203.0.113.$n $(cat "$disks/node$n/host-key.pub")" >>"$work/known_hosts"

	ip tuntap add tap$n mode tap
	ip link set tap$n up master switch
	TMPDIR=$work boot "$disks/node$n" node$n '' \
		-drive "file=$disks/node$n/disk.img,if=virtio,format=raw,snapshot=on" \
		-nic tap,ifname=tap$n,script=no,model=virtio-net-pci,mac=52:54:00:00:00:0$n &
done
