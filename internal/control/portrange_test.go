//go:build !race

package control_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

func withPortRange(sp swarm.ServiceSpec, count uint32) swarm.ServiceSpec {
	sp.EndpointSpec = &swarm.EndpointSpec{}
	for i := range count {
		sp.EndpointSpec.Ports = append(sp.EndpointSpec.Ports, port(10_000+i, 10_000+i))
	}
	return sp
}

func TestPortRangeLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // a write's deadline must not depend on the machine's speed
		c, s := controltest.New(t, fakeRegistry{})
		update := func(name string, replicas uint64, ports uint32) error {
			return replaceSpec(t, c, withPortRange(spec(name, replicas), ports), control.UpdateOptions{})
		}

		storeUnchecked(t, s, withPortRange(spec("old", 8000), 100))
		wantInvalid(t, update("old", 8001, 100), "8001 tasks, but with 100 ports on the routing mesh it may have 5000")
		if err := errors.Join(update("old", 7000, 100), update("old", 7000, 0)); err != nil {
			t.Errorf("shrinking: %v", err)
		}

		// The largest range fits into an entry of the log, though each port's claim repeats the name.
		wantInvalid(t, update("old", 1, 12_001), "12001 ports on the routing mesh are too many")
		mustCreate(t, c, withPortRange(spec(strings.Repeat("x", 63), 1), 12_000))
	})
}
