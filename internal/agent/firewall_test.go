package agent_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// A task that receives traffic shows the firewall warning for as long as it applies.
func TestFirewallWarningIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.firewallWarning.Store("chain FORWARD drops it; run: iptables")
		f.startAgent()
		reached, alone, ended := newTask("reached", 0), newTask("alone", 0), newTask("ended", 0)
		for _, task := range []*cluster.Task{reached, ended} {
			task.HostPorts = []swarm.PortConfig{{
				TargetPort:    80,
				PublishedPort: 8080,
				Protocol:      "tcp",
				PublishMode:   swarm.PortConfigPublishModeHost,
			}}
		}

		f.createTasks(reached, alone, ended)
		expectWarning := func(want string) {
			t.Helper()
			settle(10 * time.Second)
			st := f.status("reached")
			if st.State != swarm.TaskStateRunning || st.Message != "started" || st.Err != want ||
				st.ContainerStatus.ContainerID == "" {
				t.Errorf("it is %+v, want the error %q", st, want)
			}

			if st := f.status("alone"); st.State != swarm.TaskStateRunning || st.Err != "" {
				t.Errorf("task without networks or ports: %+v, want running without a warning", st)
			}
		}
		f.waitForState("reached", swarm.TaskStateRunning)
		f.waitForState("alone", swarm.TaskStateRunning)
		f.waitForState("ended", swarm.TaskStateRunning)
		expectWarning("chain FORWARD drops it; run: iptables")
		f.setDesired("ended", swarm.TaskStateShutdown)
		f.waitForState("ended", swarm.TaskStateShutdown)
		f.firewallWarning.Store("")
		expectWarning("")
		f.firewallWarning.Store("another one")
		expectWarning("another one")
		if st := f.status("ended"); st.State != swarm.TaskStateShutdown || st.Err != "" {
			t.Errorf("a task that has ended: %+v", st)
		}
	})
}
