# Starts a member of etcd, which is named after its host name.
set -eu

name=$(hostname)
peer_url=http://$name:2380
state=new
export ETCDCTL_ENDPOINTS=etcd-1:2379,etcd-2:2379,etcd-3:2379

# With an empty volume beside a running cluster, this member replaces a lost member and needs a new identity.
if [ ! -d /data/etcd/member ] && members=$(etcdctl member list 2>/dev/null); then
	entry=$(echo "$members" | grep -F "$peer_url" || true)
	case $entry in
	*", $name, $peer_url, , "*) ;; # It has never had a client URL, so it is only late for the cluster's first start.
	*)
		[ -z "$entry" ] || etcdctl member remove "${entry%%,*}"
		etcdctl member add "$name" --peer-urls "$peer_url"
		state=existing
		;;
	esac
fi

exec etcd --name "$name" --data-dir /data/etcd --logger zap --auto-compaction-retention 1h \
	--listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls "$peer_url" \
	--listen-client-urls http://0.0.0.0:2379 --advertise-client-urls "http://$name:2379" \
	--initial-cluster etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380 \
	--initial-cluster-state "$state"
