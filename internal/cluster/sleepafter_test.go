package cluster

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

func TestTheLabelForSleep(t *testing.T) {
	const refused = -1
	for value, want := range map[string]time.Duration{
		"30m":   30 * time.Minute,
		" 10s ": 10 * time.Second,
		"7d":    7 * 24 * time.Hour,
		"OFF":   0,
		"0":     0,
		"":      refused,
		"true":  refused,
		"9s":    refused,
		"31d":   refused,
		"-1h":   refused,
	} {
		var spec swarm.ServiceSpec
		spec.Labels = map[string]string{LabelStack: "shop", LabelSleepAfter: value}

		got, err := SleepAfter(&spec), validateSleepLabel(&spec)
		if got != max(want, 0) || (err != nil) != (want == refused) {
			t.Errorf("%q: got %s and the error %v, want %s", value, got, err, want)
		}
	}
}
