package lab_test

import (
	"testing"

	"shoal.dev/shoal/lab"
)

func TestTakeoverKeepsAPortClosed(t *testing.T) {
	lt := newTestLabWith(t, lab.Options{Nodes: 1, Off: true}).bootWithoutIPv6(1, 1)
	lt.run("docker1 run -d --name admin -p 8096:80 -p 8080:80 hello:1")
	lt.onMachine(1, `iptables -I DOCKER-USER -i eth0 ! -s 198.18.0.77 -p tcp -m conntrack --ctorigdstport 8096 -j DROP
		iptables -I DOCKER-USER -o docker0 -p tcp --dport 81 -j DROP`)
	lt.run("shoal up root@198.18.0.1")
	lt.expect(1, "shoal takeover --yes --container admin", "RISK", "docker0")

	lt.onMachine(1, "iptables -D DOCKER-USER 1")
	lt.run("shoal takeover --yes --container admin")
	lt.waitPortState(lt.Host(1).Addr, "8080", true)
	lt.waitPortState(lt.Host(1).Addr, "8096", false)
	lt.run("shoal doctor --read-only", "DOCKER-USER may keep some clients from the published 8096/tcp;")
}
