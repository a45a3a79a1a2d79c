package agent_test

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// The agent measures only the services that the manager asks for, averaged since the previous sample.
func TestTasksAreMeasured(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		other := newTask("b", 0)
		other.ServiceID = "other"
		a := newTask("a", 0)
		a.NetworksAttachments = []swarm.NetworkAttachment{{
			Network: swarm.Network{ID: "ingress"}, Addresses: []netip.Prefix{netip.MustParsePrefix("10.0.0.9/24")},
		}}
		f.createTasks(a)
		f.createTasks(other)
		f.waitForState("a", swarm.TaskStateRunning)
		f.waitForState("b", swarm.TaskStateRunning)
		settle(time.Minute)
		if u, ok := f.srv.Usage("a"); ok {
			t.Errorf("usage was reported without being requested: %+v", u)
		}

		svc := &cluster.Service{}
		svc.ID, svc.Spec.Labels = newTask("a", 0).ServiceID, map[string]string{cluster.LabelScaleMax: "3"}
		f.update(func(tx *store.Tx) { tx.Write(store.Create(svc)) })
		settle(30 * time.Second)
		u, ok := f.srv.Usage("a")
		if !ok || u.NanoCPUs < 499e6 || u.NanoCPUs > 501e6 || u.MemoryBytes != 48<<20 || u.Connections != 1 ||
			f.store.Now().Sub(u.At) > 11*time.Second {
			t.Errorf("%+v %v", u, ok)
		}

		if u, ok := f.srv.Usage("b"); ok {
			t.Errorf("usage was reported for a service without autoscaling: %+v", u)
		}
	})
}
