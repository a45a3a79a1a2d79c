# The README's way for real machines, from a download site to shoal uninstall. run.sh sources this.
#
# This namespace is the user's computer, the site and the registry, at 203.0.113.254. node1 runs Debian 12 and gets the
# archive. node2 runs Debian 13 and gets the package. Their addresses count as public.
disks=$PWD/bin/debian
. test/debian/check.sh
. test/debian/rented.sh
rent_two
set +e

must publish bin "$current"
for n in 1 2; do
	check "node$n has booted" running \
		ssh -o ConnectionAttempts=100 root@203.0.113.$n systemctl is-system-running --wait
	check "node$n has none of runc, crun, nft and restic" "[]" on $n 'echo "[$(which runc crun nft restic)]"'
	must on $n 'cat >uninstall.sh && . ./uninstall.sh && machine_state >before' <test/debian/uninstall.sh
	echo '{"registry-mirrors": ["http://203.0.113.254:5000"]}' | on $n install -D /dev/stdin /etc/shoal/daemon.json
done

# Installing
must sh -c "curl -fsSL $site/install.sh | sh -s -- $current"
check "install.sh brings the client" "$current" shoal --version

channel=shoal
case $current in *[-+]*) channel=shoal-prerelease ;; esac
must on 2 "curl -fsSL -o /etc/apt/sources.list.d/shoal.sources $site/apt/$channel.sources && apt-get -q update"
must on 2 DEBIAN_FRONTEND=noninteractive apt-get -qy install shoal
check "apt installs from the site" active on 2 systemctl is-active shoal

show patiently shoal up root@203.0.113.1 root@203.0.113.2
check "up says that it encrypts" "traffic between nodes is encrypted" echo "$shown"
check "the swarm" "node1 Ready node2 Ready" sh -c 'shoal node ls --format "{{.Hostname}} {{.Status}}" | xargs'
for n in 1 2; do
	show on $n shoal doctor
	check "node$n has fetched no program" "[]" on $n 'echo "[$(which runc crun nft restic)]"'
done

# The example application
cp -r examples/guestbook "$HOME" && cd "$HOME/guestbook" || exit 1
show shoal deploy --timeout 30m # without KVM, unpacking the images alone takes minutes
cd "$OLDPWD" || exit 1

entries() { curl -fsS -m 10 "http://203.0.113.$1:8080/"; }
must curl -fsS -m 30 -d text=in-the-clear http://203.0.113.1:8080/
for n in 1 2; do check "the guestbook answers on node$n" in-the-clear entries $n; done

must on 1 networkctl reconfigure "$(on 1 ip -o route show default | cut -d' ' -f5)"
must on 1 systemctl restart systemd-networkd
check "systemd-networkd leaves the rule for replies" "proto kernel" on 1 'ip -d rule | grep fwmark'

# A backup, by the carried restic
must shoal secret create backup-key $disks/node2/key
must shoal backup create --key-secret backup-key offsite sftp:root@203.0.113.2:/tmp/backups
must shoal volume update --backup offsite cafe_data
show shoal volume backup --test cafe_data
check "the database has a backup" cafe_data shoal backup ls offsite

. test/debian/wireguard.sh

# An upgrade from the site
make_newer "$work/newer"
must publish "$work/newer" "$newer"
tasks() { shoal stack ps -q --filter desired-state=running cafe | sort | xargs; }
before=$(tasks)
show patiently shoal upgrade --to "$newer" --timeout 5m
check "both nodes run the new version" "$newer $newer" sh -c 'shoal node ls --format "{{.EngineVersion}}" | xargs'
check "node2 as a package" "Version: 9" on 2 dpkg -s shoal
check "with the same tasks" "$before" tasks
check "which answer" in-the-clear entries 2

# Uninstalling
check "a member of a swarm is not uninstalled" "node retire" on 2 shoal uninstall
for n in 2 1; do show on $n '. ./uninstall.sh && check_uninstall before --force'; done
