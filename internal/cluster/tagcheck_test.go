package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

func followingSpec(image, check string) swarm.ServiceSpec {
	var spec swarm.ServiceSpec
	spec.Name = "web"
	spec.Labels = map[string]string{LabelImageCheck: check}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: image}
	return spec
}

func numberedDigest(n int) string { return fmt.Sprintf("sha256:%064d", n) }

func TestTagCheckOf(t *testing.T) {
	midnight := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	asJob := func(s *swarm.ServiceSpec) { s.Mode.ReplicatedJob = &swarm.ReplicatedJob{} }
	with := func(label, value string) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) { s.Labels[label] = value }
	}

	for _, c := range []struct {
		image, check string
		change       func(*swarm.ServiceSpec)
		want         string // the tag, the wait from midnight and whether it only notifies; or the refusal
	}{
		{"db", "24h", nil, "db:latest 24h0m0s false"},
		{"docker.io/library/db:17@" + numberedDigest(1), " 1w ", nil, "db:17 168h0m0s false"},
		{"db:17", "0 4 * * *", with(LabelImageAction, "Notify"), "db:17 4h0m0s true"},
		{"db:17", "CRON_TZ=Europe/Berlin 0 4 * * *", nil, "db:17 3h0m0s false"},
		{"db:17", "9s", nil, "must be at least 10s"},
		{"db:17", "@every  1s", nil, "must be at least 10s"},
		{"db:17", "CRON_TZ=UTC @every 1s", nil, "must be at least 10s"},
		{"db:17", "", nil, "neither an interval"},
		{"db:17", "true", nil, "neither an interval"},
		{"db:17", "1h", with(LabelImageAction, "tell"), "must be update or notify"},
		{"db:17", "1h", asJob, "would run job web again"},
		{"db@" + numberedDigest(1), "1h", nil, "has no tag to check"},
		{numberedDigest(1), "1h", nil, "has no tag to check"},
	} {
		spec := followingSpec(c.image, c.check)
		if c.change != nil {
			c.change(&spec)
		}

		check, err := TagCheckOf(&spec)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintln(check.Tag, check.Next(midnight, midnight).Sub(midnight), check.OnlyNotifies)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s, %q: got %s, want %s", c.image, c.check, got, c.want)
		}
	}
}

func TestAServiceRemembersTenRollbacks(t *testing.T) {
	s := &Service{}
	s.Spec = followingSpec("db:17@"+numberedDigest(0), "1h")
	for n := 1; n <= 12; n++ {
		from := followingSpec("db:17@"+numberedDigest(n), "1h")
		s.NoteRollback(&from)
	}

	if got := s.Tag.Rejected; len(got) != 10 || got[0] != numberedDigest(3) || got[9] != numberedDigest(12) {
		t.Errorf("got %v", got)
	}
}
