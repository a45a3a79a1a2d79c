package machines

import (
	"errors"
	"strings"
	"testing"
)

func TestOnlyANewSwarmBehindNATIsToldToLeave(t *testing.T) {
	for _, tc := range []struct {
		arg, advertised string
		created, want   bool
	}{
		{"203.0.113.1", "10.0.0.1", true, true},
		{"db1", "10.0.0.1", true, true},
		{"203.0.113.1", "10.0.0.1", false, false},
		{"203.0.113.1,addr=eth1", "10.0.0.1", true, false},
		{"10.0.0.1", "10.0.0.1", true, false},
		{"db1", "203.0.113.1", true, false},
	} {
		u := &upRun{created: tc.created, machines: []*machine{{}}}
		u.machines[0].target, _ = parseTarget(tc.arg)
		u.machines[0].membership.NodeAddr = tc.advertised

		got := u.adviseOnJoin(errors.New("timeout")).Error()
		if strings.Contains(got, "swarm leave") != tc.want || !strings.Contains(got, "open that TCP port") {
			t.Errorf("%+v: got %q", tc, got)
		}
	}
}

func TestValueOfEncryptIsNoMachine(t *testing.T) {
	err := new(upRun).parse([]string{"db1", "false"})
	if err == nil || !strings.Contains(err.Error(), "--encrypt=false") {
		t.Errorf("got %v", err)
	}
}
