package retire

import (
	"context"
	"errors"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster/intent"
)

// fakeAPI has one node. It refuses as many updates as it has conflicts.
type fakeAPI struct {
	client.APIClient
	node      swarm.Node
	conflicts int
}

func (f *fakeAPI) NodeInspect(context.Context, string, client.NodeInspectOptions) (client.NodeInspectResult, error) {
	return client.NodeInspectResult{Node: f.node}, nil
}

func (f *fakeAPI) NodeUpdate(_ context.Context, _ string, o client.NodeUpdateOptions) (client.NodeUpdateResult, error) {
	if f.conflicts > 0 {
		f.conflicts--
		return client.NodeUpdateResult{}, errors.New("update out of sequence")
	}

	f.node.Spec = o.Spec
	return client.NodeUpdateResult{}, nil
}

func TestDrainOutlastsAConflict(t *testing.T) {
	api := &fakeAPI{conflicts: 1}
	r := Retirement{API: api}
	if err := r.drain(t.Context()); err != nil || api.node.Spec.Availability != swarm.NodeAvailabilityDrain {
		t.Errorf("availability %q, %v", api.node.Spec.Availability, err)
	}
}

func TestHoldsUp(t *testing.T) {
	node := swarm.Node{ID: "old", Status: swarm.NodeStatus{State: swarm.NodeStateReady}}
	for _, tt := range []struct {
		node           string
		slot           int
		desired, state swarm.TaskState
		want           bool
	}{
		{"old", 0, "shutdown", "running", true},
		{"old", 1, "shutdown", "shutdown", false},
		{"", 1, "running", "pending", true},
		{"new", 1, "ready", "ready", true},
		{"new", 1, "running", "running", false},
		{"new", 1, "complete", "complete", false},
		{"new", 1, "remove", "starting", false},
		{"", 2, "running", "pending", false},
	} {
		task := swarm.Task{ServiceID: "web", NodeID: tt.node, Slot: tt.slot, DesiredState: tt.desired}
		task.Status.State = tt.state
		if got := holdsUp(task, node, map[slot]bool{{"web", 1}: true}); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}

func TestATaskThatIsNotMeantToRunNeedOnlyBePrepared(t *testing.T) {
	for _, tt := range []struct {
		reason intent.Reason
		state  swarm.TaskState
		want   bool
	}{
		{"", "ready", false},
		{intent.Replacing, "ready", false},
		{intent.Waking, "ready", false},
		{intent.Asleep, "pending", false},
		{intent.Asleep, "preparing", false},
		{intent.Asleep, "ready", true},
		{intent.CheckingWrites, "ready", true},
		{intent.Restoring, "pending", true},
	} {
		task := swarm.Task{Status: swarm.TaskStatus{State: tt.state}}
		if got := isAsFarAsIntended(task, intent.Intent{Reason: tt.reason}); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}
