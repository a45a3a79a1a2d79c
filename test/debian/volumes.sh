# Volumes on a real NFS server, which runs in the same VM. Sourced by checks.sh.
mkdir -p /export && chmod 777 /export && echo there >/export/file
echo '/export *(rw,fsid=0,no_subtree_check,no_root_squash)' >/etc/exports
systemctl enable --quiet --now nfs-server
echo '127.0.0.1 files.example' >>/etc/hosts
ip link add nowhere type dummy && ip addr add 192.0.2.1/24 dev nowhere && ip link set nowhere up
nfs() { name=$1; shift; shoal volume create "$@" "$name" >/dev/null; }
mounts() { echo "$(grep -c ' nfs4* ' /proc/mounts) mounted"; }

nfs nfs3 --opt type=nfs --opt o=addr=127.0.0.1,rw --opt device=:/export
nfs nfs4 --opt type=nfs4 --opt o=addr=files.example --opt device=:/
for v in nfs3 nfs4; do
	check "a container reads and writes a volume of type $v" "there and back" shoal run --rm -v $v:/data busybox:latest \
		sh -c "echo back >/data/$v && echo \$(cat /data/file) and \$(cat /data/$v)"
	check "on the server" back cat /export/$v
done
check "after the last use they are unmounted" "0 mounted" mounts
shoal run -d --name first -v nfs3:/data busybox:latest sleep 100000 >/dev/null
shoal run -d --name second -v nfs3:/data busybox:latest sleep 100000 >/dev/null
systemctl restart shoal
check "one in use outlives the daemon's restart" there shoal exec first cat /data/file
shoal rm -f first >/dev/null
check "and its first user" "1 mounted" mounts
check "the other goes on" there shoal exec second cat /data/file
shoal rm -f second >/dev/null
check "its last user takes it along" "0 mounted" mounts
nfs away --opt type=nfs --opt o=addr=192.0.2.7 --opt device=:/export
check "a server that does not answer is named" "192.0.2.7 has not answered within 30s" shoal run --rm -v away:/data busybox:latest true

# Project quotas and the freezer of cgroup v2, which a developer's kernel may lack.
mkdir -p /quota && cp /share/quota.img /tmp/ && mount -o loop,prjquota /tmp/quota.img /quota
check "a volume's size holds on each of its nodes" PASS /share/keeper.test -test.run Quota -keeper.dir /quota
umount /quota
check "the shim freezes a cgroup" PASS /share/containerd-shim-shoal-v1.test -test.run Cgroup2
