package control_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/tasklog"
)

// newUpgradedStacks is newTwoStacks with a manager of this version.
func newUpgradedStacks(t *testing.T) *twoStacks {
	w := newTwoStacks(t)
	for n := range store.List[*cluster.Node](w.store.Snapshot()) {
		n = n.Clone().(*cluster.Node)
		n.Level = cluster.Level
		w.put(store.PutBoth(n))
	}
	return w
}

func TestOneOffCommandNeedsTheRightToAShell(t *testing.T) {
	w := newUpgradedStacks(t)
	w.want(w.deploy(w.root, "shop_web", onContainer(`"Command":["entry"],"Args":["serve"],"Env":["A=1","AB=2"]`)), "")
	w.want(w.deploy(w.root, "shop_host", bindMount), "")
	command := shoalapi.Command{Args: []string{"psql", "--password=x"}, Env: []string{"A=3"}, TTY: true, Init: true}

	w.want(errorOf(w.StartCommand(w.root, "shop_host", command)), "")
	w.want(errorOf(w.StartCommand(w.anna, "shop_host", command)), "bind mount")
	w.want(errorOf(w.StartCommand(w.vera, "bank_db", command)), "operator:bank")
	id, err := w.StartCommand(w.anna, "shop_web", command)
	w.want(err, "")
	w.want(w.AllowForward(w.anna, id, 5432), "")
	w.want(w.StopCommand(w.anna, id), "")

	task, _ := store.Get[*cluster.Task](w.store.Snapshot(), id)
	c := task.Spec.ContainerSpec
	got := fmt.Sprint(c.Command, c.Args, c.Env, c.TTY, *c.Init, task.DesiredState == swarm.TaskStateShutdown)
	if want := "[entry] [psql --password=x] [AB=2 A=3] true true true"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	w.wantActivity(w.anna, cluster.AuditQuery{Who: "anna"},
		"anna run service shop_web command psql", "anna port-forward task shop_web.run port 5432")
}

func TestOneOffCommandIsNotLogged(t *testing.T) {
	w := newUpgradedStacks(t)
	w.want(w.deploy(w.root, "shop_web", `"TaskTemplate":{"LogDriver":{"Name":"syslog"}}`), "")
	id, err := w.StartCommand(w.root, "shop_web", shoalapi.Command{Args: []string{"env"}})
	w.want(err, "")

	task, _ := store.Get[*cluster.Task](w.store.Snapshot(), id)
	if got := task.Spec.LogDriver.Name; got != "none" {
		t.Errorf("got the log driver %q, want none", got)
	}

	// A task whose log cannot be read would make `service logs` fail.
	feed, err := w.Feed(w.anna, tasklog.LogTarget{Service: "shop_web"})
	w.want(err, "")
	defer feed.Close()
	if tasks, _, err := feed.Next(t.Context()); err != nil || len(tasks) > 0 {
		t.Errorf("got %d tasks with logs and %v, want none", len(tasks), err)
	}
}

func TestOneOffCommandInAnotherVersionOfTheImage(t *testing.T) {
	w := newUpgradedStacks(t)
	w.want(w.deploy(w.root, "shop_web", onContainer(`"Image":"app:1"`)), "")

	w.want(errorOf(w.StartCommand(w.root, "shop_web", shoalapi.Command{})), "") // only an admin raises the level

	digest := fmt.Sprintf("@sha256:%064d", 1)
	for _, image := range []string{"app:2", "other" + digest, "swarm.alt/bank/web" + digest, "?"} {
		_, err := w.StartCommand(w.anna, "shop_web", shoalapi.Command{Image: image})
		if err == nil || !strings.Contains(err.Error(), "deploy that image first") {
			t.Errorf("%s: got %v, want a refusal of the image", image, err)
		}
	}

	id, err := w.StartCommand(w.anna, "shop_web", shoalapi.Command{Image: "app:2" + digest})
	w.want(err, "")
	task, _ := store.Get[*cluster.Task](w.store.Snapshot(), id)
	service, _ := w.store.Snapshot().ServiceByName("shop_web")
	if got := task.Spec.ContainerSpec.Image; got != "app:2"+digest || cluster.ImageOf(&service.Spec) == got {
		t.Errorf("the task has %s and its service %s, want app:2 only for the task", got, cluster.ImageOf(&service.Spec))
	}
}

func TestRefusedOneOffCommands(t *testing.T) {
	w := newUpgradedStacks(t)
	w.want(w.deploy(w.root, "shop_db", onContainer(`"Mounts":[{"Type":"volume","Source":"data","Target":"/d"}]`)), "")
	w.want(w.deploy(w.root, "shop_new", onContainer(`"Labels":{"shoal.pre-start":"[{\"command\":[\"x\"]}]"}`)), "")
	for range 64 {
		w.want(errorOf(w.StartCommand(w.root, "bank_web", shoalapi.Command{})), "")
	}

	for _, tc := range []struct {
		service string
		command shoalapi.Command
		want    string
	}{
		{"nothing", shoalapi.Command{}, "service nothing not found"},
		{"shop_db", shoalapi.Command{TTY: true}, "name a command"},
		{"shop_new", shoalapi.Command{}, "has never run"},
		{"bank_web", shoalapi.Command{}, "has 64 one-off commands"},
		{"bank_db", shoalapi.Command{WorkingDir: "app"}, "absolute path"},
		{"bank_db", shoalapi.Command{Env: []string{"=1"}}, "NAME=VALUE"},
		{"bank_db", shoalapi.Command{Env: []string{"A={{.Nothing}}"}}, "a template can use"},
		{"bank_db", shoalapi.Command{Args: []string{"\x00"}}, "NUL"},
		{"bank_db", shoalapi.Command{Args: []string{strings.Repeat("x", 200_000)}}, "on standard input"},
	} {
		if _, err := w.StartCommand(w.root, tc.service, tc.command); !strings.Contains(fmt.Sprint(err), tc.want) {
			t.Errorf("got %v, want %q", err, tc.want)
		}
	}

	w.put(store.Create(&cluster.Task{ServiceName: "bank_db", Task: swarm.Task{ID: "replica", Slot: 1}}))
	if err := w.StopCommand(w.root, "replica"); !strings.Contains(fmt.Sprint(err), "is no one-off command") {
		t.Errorf("stopping a replica: got %v, want a refusal", err)
	}
}
