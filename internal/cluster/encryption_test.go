package cluster

import (
	"net/netip"
	"strings"
	"testing"
)

func TestIsPublic(t *testing.T) {
	for want, addrs := range map[bool]string{
		true: "203.0.113.1 172.32.0.1 100.128.0.1 198.20.0.1 2001:db8::1 ::ffff:203.0.113.1",
		false: "10.0.0.1 172.31.0.1 192.168.0.1 100.64.0.1 100.127.0.1 198.19.0.1 169.254.0.1 127.0.0.1 0.0.0.0 " +
			"::1 :: fe80::1%eth0 fd00::1 2001:2::1 fc00::1 ::ffff:10.0.0.1 ::ffff:100.64.0.1 invalid",
	} {
		for s := range strings.FieldsSeq(addrs) {
			if a, _ := netip.ParseAddr(s); IsPublic(a) != want {
				t.Errorf("IsPublic(%s) = %v, want %v", s, !want, want)
			}
		}
	}
}
