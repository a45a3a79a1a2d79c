package upgrade_test

import (
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

func TestTakeoverKeepsAPortClosed(t *testing.T) {
	lt := e2e.NewLabWith(t, lab.Options{Nodes: 1, Off: true}).BootWithoutIPv6(1, 1)
	lt.Run("docker1 run -d --name admin -p 8096:80 -p 8080:80 hello:1")
	lt.OnMachine(1, `iptables -I DOCKER-USER -i eth0 ! -s 198.18.0.77 -p tcp -m conntrack --ctorigdstport 8096 -j DROP
		iptables -I DOCKER-USER -o docker0 -p tcp --dport 81 -j DROP`)
	lt.Run("shoal up root@198.18.0.1")
	lt.Expect(1, "shoal takeover --yes --container admin", "RISK", "docker0")

	lt.OnMachine(1, "iptables -D DOCKER-USER 1")
	lt.Run("shoal takeover --yes --container admin")
	lt.WaitPortState(lt.Host(1).Addr, "8080", true)
	lt.WaitPortState(lt.Host(1).Addr, "8096", false)
	lt.Run("shoal doctor --read-only", "DOCKER-USER may keep some clients from the published 8096/tcp;")
}
