package config

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestHostGateways(t *testing.T) {
	for text, want := range map[string]string{
		`{}`:                               "[] <nil>",
		`{"host-gateway-ip": ""}`:          "[] <nil>",
		`{"host-gateway-ip": "192.0.2.1"}`: "[192.0.2.1] <nil>",
		`{"host-gateway-ip": "host"}`:      "give an IP address",
		`{"host-gateway-ips": [""]}`:       "give one IPv4 address",

		`{"host-gateway-ips": ["192.0.2.1", "2001:db8::1"]}`:                  "[192.0.2.1 2001:db8::1] <nil>",
		`{"host-gateway-ips": ["192.0.2.1", "192.0.2.2"]}`:                    "give one IPv4 address",
		`{"host-gateway-ips": ["192.0.2.1"], "host-gateway-ip": "192.0.2.1"}`: "must not both",
	} {
		var d ContainerDefaults
		if err := json.Unmarshal([]byte(text), &d); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(d.HostGateways()); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
