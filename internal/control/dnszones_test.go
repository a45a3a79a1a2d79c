package control_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
)

// fakePublisher fails every check with err.
type fakePublisher struct {
	control.DNSPublisher
	err error
}

func (p fakePublisher) CheckZone(context.Context, cluster.DNSZoneSpec) error { return p.err }

func (fakePublisher) IsProxied(_ context.Context, _ cluster.DNSZoneSpec, name string) (bool, error) {
	return !strings.HasPrefix(name, "plain."), nil
}

func TestANameThatCloudflareCannotServeGetsAWarning(t *testing.T) {
	c, s := newEdgeControl(t)
	barrier := func(context.Context) error { return nil }
	c.Activate(&control.Manager{Store: s, ReadBarrier: barrier, DNS: fakePublisher{}})
	zone := cluster.DNSZoneSpec{Name: "a.test", Provider: "webhook", Server: "http://127.0.0.1:8888"}
	if err := c.PutDNSZone(t.Context(), zone); err != nil {
		t.Fatal(err)
	}

	findLimits := func(warnings []string) string {
		_, rest, _ := strings.Cut(strings.Join(warnings, "; "), "Cloudflare's proxy, which ")
		limits, _, _ := strings.Cut(rest, ":")
		return limits
	}

	const noCertificate = "has no certificate this far below a.test unless you order one"
	for i, tt := range []struct {
		name string
		port uint32
		want string
	}{
		{"a.test", 0, ""},
		{"www.a.test", 0, ""},
		{"*.a.test", 8443, ""},
		{"api.staging.a.test", 0, noCertificate},
		{"*.preview.a.test", 0, noCertificate},
		{"mqtt.a.test", 1883, "does not forward port 1883"},
		{"plain.staging.a.test", 1884, ""},
	} {
		spec := labeledSpec(fmt.Sprint("s", i), "shoal.dns", tt.name)
		spec.Labels["shoal.http"] = fmt.Sprintf("s%d.a.test", i)
		if tt.port != 0 {
			spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{
				{TargetPort: 80, PublishedPort: tt.port, PublishMode: swarm.PortConfigPublishModeHost},
			}}
		}

		created, err := c.CreateService(t.Context(), spec, control.UpdateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if got := findLimits(created.Warnings); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestAZoneIsStoredOnlyIfItCanWork(t *testing.T) {
	for want, checkErr := range map[string]error{"<nil>": nil, "cannot use zone a.test: down": errors.New("down")} {
		c, s := newEdgeControl(t)
		barrier := func(context.Context) error { return nil }
		c.Activate(&control.Manager{Store: s, ReadBarrier: barrier, DNS: fakePublisher{err: checkErr}})

		err := c.PutDNSZone(t.Context(), cluster.DNSZoneSpec{Name: "A.test.", Provider: "route53"})
		stored := s.Snapshot().DNSZoneOf("www.a.test") != nil
		if !strings.Contains(fmt.Sprint(err), want) || stored != (err == nil) {
			t.Errorf("%v, want %s; stored: %v", err, want, stored)
		}
	}
}

func TestANameThatHidesAHostGetsAWarning(t *testing.T) {
	c, s := newEdgeControl(t)
	barrier := func(context.Context) error { return nil }
	c.Activate(&control.Manager{Store: s, ReadBarrier: barrier, DNS: fakePublisher{}})
	if err := c.PutDNSZone(t.Context(), cluster.DNSZoneSpec{Name: "a.test", Provider: "route53"}); err != nil {
		t.Fatal(err)
	}

	for i, step := range []struct{ label, value, hides string }{
		{"shoal.http", "eu.a.test,a.test,www.a.test,us.a.test", ""},
		{"shoal.dns", "api.a.test", ""},
		{"shoal.dns", "api.eu.a.test", "eu.a.test"},
		{"shoal.http", "www.eu.a.test", "www.eu.a.test"},
		{"shoal.dns", "*.a.test,api.us.a.test", ""}, // the leader publishes us.a.test
	} {
		service := labeledSpec(fmt.Sprint("s", i), step.label, step.value)
		created, err := c.CreateService(t.Context(), service, control.UpdateOptions{})
		_, rest, _ := strings.Cut(strings.Join(created.Warnings, "; "), " hides ")
		if got, _, _ := strings.Cut(rest, " "); err != nil || got != step.hides {
			t.Errorf("%s: got %q and %v, want a warning about %q", step.value, created.Warnings, err, step.hides)
		}
	}
}
