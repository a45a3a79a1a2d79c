package takeover

import (
	"encoding/json"
	"fmt"
	"testing"
)

func TestEverySettingIsCopiedOrNamed(t *testing.T) {
	theirs := parse[map[string]json.RawMessage](t, `{"dns": ["192.0.2.1"], "icc": false, "ip": "0.0.0.0", "mtu": 1400,
		"unheard-of": 1, "log-driver": "local", "log-opts": {"a": "1", "b": "2"}, "userns-remap": ""}`)
	ours := parse[map[string]json.RawMessage](t, `{"log-driver": "journald", "log-opts": {"b":"2","a":"1"}}`)

	r := settingsResult{Added: []string{"dns"}}
	r.addDifferences(theirs, ours, map[string]string{"iptables": "false", "bip": "10.1.0.1/24", "containerd": "/c"})
	const want = "[icc iptables] [log-driver] [ip mtu unheard-of userns-remap --bip]"
	if got := fmt.Sprint(r.Lost, r.Overruled, r.Left); got != want {
		t.Errorf("lost, overruled and left are %s, want %s", got, want)
	}
}
