package takeover

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

func specWith(t *testing.T, replicas int, mounts string) swarm.ServiceSpec {
	return parse[swarm.ServiceSpec](t, fmt.Sprintf(`{"Name": "db", "Mode": {"Replicated": {"Replicas": %d}},
		"TaskTemplate": {"ContainerSpec": {"Mounts": [%s]}}}`, replicas, mounts))
}

// checkRemark fails the test unless the one remark has a weight and some words. Without words, there must be none.
func checkRemark(t *testing.T, name string, got fleet.Remarks, weight fleet.Weight, words string) {
	t.Helper()
	if words == "" && len(got) == 0 {
		return
	}
	if words == "" || len(got) != 1 || got[0].Weight != weight || !strings.Contains(got[0].Text, words) {
		t.Errorf("%s: got %v, want weight %d with %q", name, got, weight, words)
	}
}

const (
	dataVolume = `{"Type": "volume", "Source": "data", "Target": "/d"}`
	dataFolder = `{"Type": "bind", "Source": "/srv", "Target": "/d"}`
)

func TestUndoAfterADeploy(t *testing.T) {
	s := &services{request: &request{}, fleet: &fleet.Fleet{Nodes: []*fleet.Node{{Name: "a"}, {Name: "b"}}}}
	for name, tt := range map[string]struct {
		replicas        int
		then, now, node string
		weight          fleet.Weight
		want            string
	}{
		"no change":            {1, dataVolume, dataVolume, "a", fleet.Note, ""},
		"another volume":       {1, dataFolder, dataVolume, "a", fleet.Risk, "has had data at /d since"},
		"a first volume":       {1, "", dataVolume, "a", fleet.Risk, "has had data at /d since"},
		"a folder elsewhere":   {1, dataFolder, dataFolder, "b", fleet.Risk, "written to /srv there"},
		"started only in here": {0, dataVolume, dataVolume, "a", fleet.Loss, "ran no task in Docker"},
	} {
		saved, _ := json.Marshal(savedService{Spec: specWith(t, tt.replicas, tt.then), Homes: []string{"a"}})
		task := parse[swarm.Task](t,
			`{"NodeID": "`+tt.node+`", "DesiredState": "running", "Status": {"State": "running"}}`)
		spec := specWith(t, 1, tt.now)
		checkRemark(t, name, s.compareWithSaved(&member{Saved: saved}, &spec, []swarm.Task{task}), tt.weight, tt.want)
	}
}

func TestUndoBesideANewcomer(t *testing.T) {
	const socket = `{"Type": "bind", "Source": "/var/run/docker.sock"}`
	for mounts, want := range map[string]fleet.Remark{
		dataVolume:           {Weight: fleet.Refusal, Text: "uses the volume data"},
		dataFolder:           {Weight: fleet.Risk, Text: "would write to /srv"},
		socket:               {},
		`{"Type": "volume"}`: {},
	} {
		spec := specWith(t, 1, mounts)
		checkRemark(t, mounts, describeNewcomer(spec, []swarm.ServiceSpec{spec}, nil), want.Weight, want.Text)
	}
}

func TestNoStartBesideATaskThatStillStops(t *testing.T) {
	spec := specWith(t, 1, dataVolume)
	stopSpec(&spec, fleet.Docker)
	for state, want := range map[swarm.TaskState]bool{swarm.TaskStateRunning: true, swarm.TaskStateShutdown: false} {
		tasks := []swarm.Task{{NodeID: "a", Status: swarm.TaskStatus{State: state}}}
		if got := isStillStopping(&spec, tasks); got != want {
			t.Errorf("with a task that is %s: got %v, want %v", state, got, want)
		}
	}
}

func TestTakeoverBesideASecondCopyFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, false)
		if _, err := w.command(t.Context(), request{}); err != nil {
			t.Fatal(err)
		}

		w.runs, w.mayLose = map[fleet.Side]bool{fleet.Docker: true}, true
		w.wanted[fleet.Docker] = true
		_, err := w.command(t.Context(), request{})
		if err == nil || !strings.Contains(err.Error(), "runs in Docker") {
			t.Errorf("got %v, want an error that names the second copy", err)
		}
	})
}

func TestReplacedSecrets(t *testing.T) {
	then := parse[swarm.ContainerSpec](t, `{"Secrets": [{"SecretID": "1", "SecretName": "same"},
		{"SecretID": "2", "SecretName": "rotated"}, {"SecretID": "3", "SecretName": "v1", "File": {"Name": "pw"}}]}`)
	now := parse[swarm.ContainerSpec](t, `{"Secrets": [{"SecretID": "1", "SecretName": "same"},
		{"SecretID": "4", "SecretName": "rotated"}, {"SecretID": "5", "SecretName": "v2", "File": {"Name": "pw"}}]}`)
	if got, want := fmt.Sprint(listReplacedSecrets(&then, &now)), "[rotated v1]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
