package routes

import (
	"net/netip"
	"reflect"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
)

func TestTheEdgeGetsCanariesUntilTheirPromotion(t *testing.T) {
	svc := &cluster.Service{Canary: &cluster.Canary{StartedAt: time.Now(), Share: 0.25}}
	svc.Spec.Name = "web"
	old, canary := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2")
	configWith := func(backends ...netip.Addr) *httproute.Config {
		c := &httproute.Config{
			Backends: map[string][]netip.Addr{"web": backends},
			Tasks: map[netip.Addr]httproute.Task{
				old:    {Version: "old"},
				canary: {Version: cluster.TemplateVersion(&svc.Spec.TaskTemplate)},
			},
		}
		markCanaries(c, svc)
		return c
	}

	c := configWith(old, canary)
	want := httproute.Canaries{Share: 0.25, Addrs: []netip.Addr{canary}}
	if !reflect.DeepEqual(c.Canaries["web"], want) || len(c.Backends["web"]) != 2 {
		t.Errorf("got %+v, want both backends and %+v", c, want)
	}

	svc.Canary.Promotion = "promoted by hand"
	if c := configWith(old, canary); c.Canaries != nil {
		t.Errorf("after the promotion: %+v", c.Canaries)
	}
}
