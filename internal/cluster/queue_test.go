package cluster

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

func TestQueueTimeoutLabel(t *testing.T) {
	for _, c := range []struct {
		value   string
		want    time.Duration
		isValid bool
	}{
		{"45s", 45 * time.Second, true},
		{"2m", 2 * time.Minute, true},
		{"OFF", 0, true},
		{"false", 0, true},
		{"0", 0, true},
		{"0s", 0, true},
		{"", 0, false},
		{"3m", 0, false},
		{"-1s", 0, false},
		{"10ms", 0, false},
	} {
		spec := &swarm.ServiceSpec{}
		spec.Labels = map[string]string{LabelQueueTimeout: c.value}

		g, err := NewGap(spec, time.Unix(1, 0)), validateQueueLabel(spec)
		if g.Length != c.want || g.InternalLength != c.want || (err == nil) != c.isValid {
			t.Errorf("%q: got %+v and the error %v; want %s, valid: %t", c.value, g, err, c.want, c.isValid)
		}
	}
}
