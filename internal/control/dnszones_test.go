package control_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
)

// fakePublisher fails every check with err.
type fakePublisher struct {
	control.DNSPublisher
	err error
}

func (p fakePublisher) CheckZone(context.Context, cluster.DNSZoneSpec) error { return p.err }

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
