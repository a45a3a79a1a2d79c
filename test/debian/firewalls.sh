# Real third-party firewalls, tested from an outside client. Sourced by checks.sh, which has created a swarm with
# the service web at port 8000.
ip netns add outside
ip link add up0 type veth peer name eth0 netns outside
ip addr add 203.0.113.1/24 dev up0 && ip link set up0 up && ip route add default via 203.0.113.2
ip -n outside addr add 203.0.113.2/24 dev eth0 && ip -n outside link set eth0 up
shoal run -d --name published -p 8080:80 hello:1 >/dev/null
answers() {
	for port in 8000 8080; do check "$1, port $port" hostname: ip netns exec outside curl -s -m 3 "http://203.0.113.1:$port/"; done
}
answers "without a firewall"

systemctl start firewalld
check "firewalld's chain is named" "chain filter_FORWARD of table inet firewalld" shoal doctor
check "a task says so, with the command" "run: firewall-cmd --permanent --zone=trusted --add-interface=shoal+" \
	shoal service ps web --no-trunc --format '{{.Error}}'
firewall-cmd -q --permanent --zone=trusted --add-interface=shoal+
check "and so are the edge's ports" "--add-port=80/tcp --add-port=443/tcp" shoal doctor
firewall-cmd -q --permanent --add-port=2377/tcp --add-port=4789/udp --add-port=7946/tcp
firewall-cmd -q --permanent --add-port=80/tcp --add-port=443/tcp
for how in reload complete-reload; do
	firewall-cmd -q --$how
	answers "after firewalld's $how"
done
check "the commands help" "no rule drops forwarded packets" shoal doctor
systemctl stop firewalld

ufw --force enable >/dev/null
check "ufw's chain is named" "chain FORWARD of table ip filter (ufw) drops" shoal doctor
sed -i 's/^{/{"firewall": "manage",/' /etc/shoal/daemon.json && systemctl reload shoal
answers "where the daemon manages ufw"
ufw reload >/dev/null
answers "after ufw's reload"
ufw disable >/dev/null
