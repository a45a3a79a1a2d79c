# What is around rented servers: the user's computer, a site and a registry. Its files are in $disks/work.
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

# patiently COMMAND... repeats an installation whose self-test has run out of time, as its message advises. That
# happens in a busy emulator. Any other failure is final.
patiently() {
	for _ in 1 2 3 4 5; do
		printed=$("$@" 2>&1) && { echo "$printed"; return; }
		echo "$printed"
		case $(echo "$printed" | tr -s '\n ' ' ') in *"ran out of time"*) ;; *) break ;; esac
	done
	return 1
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

# plug_in N DIRECTORY prepares the cable and the SSH keys for a machine of disk.sh at 203.0.113.N.
plug_in() {
	printf 'Host 203.0.113.%s\nIdentityFile %s\n' "$1" "$2/key" >>"$work/ssh_config"
	echo "203.0.113.$1 $(cat "$2/host-key.pub")" >>"$work/known_hosts"

	ip tuntap add "tap$1" mode tap
	ip link set "tap$1" up master switch
}

# card N prints the emulator's arguments for the other end of that cable.
card() { echo "-nic tap,ifname=tap$1,script=no,model=virtio-net-pci,mac=52:54:00:00:00:0$1"; }

# rent_two boots the disks $disks/node1 and $disks/node2, and leaves them unchanged.
rent_two() {
	for n in 1 2; do
		plug_in $n "$disks/node$n"
		TMPDIR=$work boot "$disks/node$n" node$n '' $(card $n) \
			-drive "file=$disks/node$n/disk.img,if=virtio,format=raw,snapshot=on" &
	done
}
