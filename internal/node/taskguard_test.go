package node

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func TestAWaitingTaskCannotBeStarted(t *testing.T) {
	d := newTestDaemon(t)
	defer d.stop()

	d.mustRequest("POST", "/images/create?fromImage=x&tag=latest", nil)
	config := container.Config{Image: "x", Cmd: []string{"sleep"}, Labels: map[string]string{labelTaskID: "t1"}}
	for name, want := range map[string]int{"web.1.t1": http.StatusConflict, "committed": http.StatusNoContent} {
		d.mustRequest("POST", "/containers/create?name="+name, config)
		for _, action := range []string{"/start", "/restart?t=0"} {
			if got, body := d.request("POST", "/containers/"+name+action, nil, ""); got != want {
				t.Errorf("%s%s: %d %s", name, action, got, body)
			}
		}
	}
}

func TestAStopThatWouldNotHoldOnDataIsRefused(t *testing.T) {
	d := newTestDaemon(t)
	defer d.stop()

	d.mustRequest("POST", "/swarm/init", swarm.InitRequest{ListenAddr: d.addr, AdvertiseAddr: d.addr})
	d.mustRequest("POST", "/images/create?fromImage=x&tag=latest", nil)
	for name, c := range map[string]struct {
		edit   func(*swarm.ServiceSpec)
		advice string // empty if the stop succeeds
	}{
		"db":     {func(*swarm.ServiceSpec) {}, "shoal compose -p s stop db"},
		"global": {func(s *swarm.ServiceSpec) { s.Mode.Global = &swarm.GlobalService{} }, "compose -p s down global"},
		"swarm":  {edit: func(s *swarm.ServiceSpec) { delete(s.Labels, cluster.LabelCompatMode) }},
		"reader": {edit: func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Mounts[0].ReadOnly = true }},
		"job":    {edit: func(s *swarm.ServiceSpec) { s.Mode.ReplicatedJob = &swarm.ReplicatedJob{} }},
		"once": {edit: func(s *swarm.ServiceSpec) {
			s.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
		}},
	} {
		var spec swarm.ServiceSpec
		spec.Name = "s_" + name
		spec.Labels = map[string]string{cluster.LabelStack: "s", cluster.LabelCompatMode: "compose"}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
			Image:  "x",
			Args:   []string{"sleep"},
			Mounts: []mount.Mount{{Type: mount.TypeBind, Source: t.TempDir(), Target: "/data"}},
		}
		c.edit(&spec)
		d.mustRequest("POST", "/services/create", spec)

		var tasks []swarm.Task
		waitUntil(t, spec.Name+" runs", func() bool {
			list := d.mustRequest("GET", `/tasks?filters={"service":["`+spec.Name+`"]}`, nil)
			err := json.Unmarshal([]byte(list), &tasks)
			return err == nil && len(tasks) == 1 && tasks[0].Status.State == swarm.TaskStateRunning
		})

		want := http.StatusConflict
		if c.advice == "" {
			want = http.StatusNoContent
		}
		got, body := d.request("POST", "/containers/"+tasks[0].Status.ContainerStatus.ContainerID+"/stop?t=0", nil, "")
		if got != want || !strings.Contains(body, c.advice) {
			t.Errorf("stop of %s: got %d %s, want %d %s", spec.Name, got, body, want, c.advice)
		}
	}
}
