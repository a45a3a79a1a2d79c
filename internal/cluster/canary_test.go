package cluster_test

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// specWithCanaries returns a service with the values of the three labels, of which it lacks the empty ones.
func specWithCanaries(count, share, promote string) swarm.ServiceSpec {
	spec := swarm.ServiceSpec{Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: new(uint64(1))}}}
	spec.Name, spec.Labels = "web", map[string]string{}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1"}

	values := []string{count, share, promote}
	for i, label := range []string{cluster.LabelCanary, cluster.LabelCanaryShare, cluster.LabelCanaryPromote} {
		if values[i] != "" {
			spec.Labels[label] = values[i]
		}
	}
	return spec
}

func TestCanaryLabels(t *testing.T) {
	type settings = cluster.CanarySettings
	for _, c := range []struct {
		count, share, promote string
		want                  settings
		refusal               string
	}{
		{},
		{count: "0", share: "10%", promote: "1m"},
		{count: "1", want: settings{1, 0, 5 * time.Minute}},
		{count: "2", share: "50%", promote: "45s", want: settings{2, 0.5, 45 * time.Second}},
		{count: "1", share: "10", promote: "manual", want: settings{1, 0.1, 0}},
		{count: "1", share: "0.1%", promote: "1d", want: settings{1, 0.001, 24 * time.Hour}},
		{count: "-1", refusal: `"-1": must be a number from 0 to 100`},
		{count: "true", refusal: "must be a number"},
		{count: "1", share: "51%", refusal: "from 0.1% to 50%"},
		{count: "1", share: "0.25", refusal: "such as 10%"},
		{count: "1", share: "NaN", refusal: "must be a percentage"},
		{count: "1", promote: "0s", refusal: "such as 5m, or manual"},
		{promote: "1m", refusal: "the service has no canaries"},
	} {
		spec := specWithCanaries(c.count, c.share, c.promote)
		got, err := cluster.CanariesOf(&spec)
		if got == nil {
			got = &settings{}
		}
		isAsWanted := (err != nil) == (c.refusal != "") && (err == nil || strings.Contains(err.Error(), c.refusal))
		if *got != c.want || !isAsWanted {
			t.Errorf("%v: got %+v and %v, want %+v and %q", spec.Labels, got, err, c.want, c.refusal)
		}
	}
}

func TestServicesThatCannotHaveCanaries(t *testing.T) {
	mounting := func(m mount.Mount) func(*swarm.ServiceSpec) {
		m.Type, m.Target = mount.TypeVolume, "/data"
		return func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{m} }
	}
	for _, c := range []struct {
		change  func(*swarm.ServiceSpec)
		refusal string
	}{
		{func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}} }, "a global service"},
		{func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}} }, "a job"},
		{func(s *swarm.ServiceSpec) {
			s.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80, PublishMode: "host"}}}
		}, "host mode"},
		{mounting(mount.Mount{Source: "db"}), "two versions would write to the volume db"},
		{mounting(mount.Mount{Source: "db{{.Task.Slot}}", ReadOnly: true}), "an empty volume"},
		{mounting(mount.Mount{Source: "db", ReadOnly: true}), ""},
		{mounting(mount.Mount{}), ""},
	} {
		spec := specWithCanaries("1", "", "")
		c.change(&spec)
		err := cluster.ValidateServiceSpec(spec)
		if (err != nil) != (c.refusal != "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("got %v, want %q", err, c.refusal)
		}

		spec.Labels[cluster.LabelCanary] = "0"
		if err := cluster.ValidateServiceSpec(spec); err != nil {
			t.Errorf("with no canaries: %v", err)
		}
	}
}

func FuzzCanariesOf(f *testing.F) {
	f.Add("1", "10%", "5m", uint64(3))
	f.Add("100", "", "manual", uint64(0))
	f.Fuzz(func(t *testing.T, count, share, promote string, replicas uint64) {
		spec := specWithCanaries(count, share, promote)
		got, err := cluster.CanariesOf(&spec)
		if err == nil && (got != nil) != cluster.WantsCanaries(&spec) {
			t.Errorf("got %+v, and WantsCanaries disagrees", got)
		}
		if got == nil {
			return
		}

		if p := got.ShareAmong(replicas); !(p > 0 && p <= cluster.MaxCanaryShare) || got.PromoteAfter < 0 {
			t.Errorf("got %+v with the share %v", got, p)
		}
	})
}
