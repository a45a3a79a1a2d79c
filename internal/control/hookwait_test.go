package control_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/monitor/status"
)

// releases deploys single services to two workers.
type releases struct {
	*controltest.Workers
	control *control.Control
}

func newReleases(t *testing.T) *releases {
	r := &releases{}
	r.control, r.Workers = controltest.NewWorkers(t, fakeRegistry{})
	return r
}

type specOption func(*swarm.ServiceSpec)

func withSteps(commands ...string) specOption {
	var steps []cluster.Hook
	for _, c := range commands {
		steps = append(steps, cluster.Hook{Command: []string{c}})
	}
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelPreStart: cluster.FormatHooks(steps)}
	}
}

func withReplicas(n uint64) specOption {
	return func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = &n }
}

func dependingOn(services string) specOption {
	return func(s *swarm.ServiceSpec) { s.Labels["shoal.depends-on"] = services }
}

func onFailure(action swarm.FailureAction) specOption {
	return func(s *swarm.ServiceSpec) { s.UpdateConfig = &swarm.UpdateConfig{FailureAction: action} }
}

func asJob(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}} }

func writingData(s *swarm.ServiceSpec) {
	data := mount.Mount{Type: mount.TypeVolume, Source: "d{{.Task.Slot}}", Target: "/d"}
	s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{data}
}

var migrating = withSteps("migrate")

// send creates or updates a service with the image v:VERSION.
func (r *releases) send(back transition.Cause, name string, version int, options ...specOption) {
	r.Helper()
	s := spec(name, 1)
	s.Labels = map[string]string{}
	s.TaskTemplate.ContainerSpec.Image = fmt.Sprint("v:", version)
	for _, apply := range options {
		apply(&s)
	}

	var err error
	if old, ok := r.Store.Snapshot().ServiceByName(name); ok {
		_, err = r.control.UpdateService(r.Context(), name, old.Version.Index, s, control.UpdateOptions{Back: back})
	} else {
		_, err = r.control.CreateService(r.Context(), s, control.UpdateOptions{Back: back})
	}
	if err != nil {
		r.Fatal(err)
	}
}

func (r *releases) deploy(name string, version int, options ...specOption) {
	r.Helper()
	r.send(transition.Forward, name, version, options...)
	r.Settle()
}

func (r *releases) rollBack(name string) {
	r.Helper()
	s := r.service(name)
	options := control.UpdateOptions{Rollback: "previous"}
	if _, err := r.control.UpdateService(r.Context(), name, s.Version.Index, s.Spec, options); err != nil {
		r.Fatal(err)
	}
	r.Settle()
}

func (r *releases) service(name string) *cluster.Service {
	s, _ := r.Store.Snapshot().ServiceByName(name)
	return s
}

func (r *releases) task(name string) *cluster.Task {
	r.Helper()
	for _, t := range r.Running() {
		if strings.HasPrefix(t.Name(), name) {
			return t
		}
	}
	r.Fatalf("no task %s runs", name)
	return nil
}

// exit ends the running task with that name.
func (r *releases) exit(name string, code int) {
	r.Helper()
	ended := swarm.TaskStatus{State: swarm.TaskStateComplete, ContainerStatus: &swarm.ContainerStatus{ExitCode: code}}
	if code != 0 {
		ended.State = swarm.TaskStateFailed
	}
	r.Report(r.task(name).ID, ended)
	r.Settle()
}

// want compares what runs, as NAME=VERSION.
func (r *releases) want(want string) {
	r.Helper()
	var got []string
	for _, t := range r.Running() {
		got = append(got, t.Name()+"="+strings.TrimPrefix(t.Spec.ContainerSpec.Image, "v:"))
	}
	if strings.Join(got, " ") != want {
		r.Fatalf("got the tasks %q, want %q", got, want)
	}
}

// wantStatus compares a service's update message, in which any node is NODE.
func (r *releases) wantStatus(name, want string) {
	r.Helper()
	got := ""
	if u := r.service(name).UpdateStatus; u != nil {
		got = strings.NewReplacer("host-a", "NODE", "host-b", "NODE").Replace(u.Message)
	}
	if got != want {
		r.Fatalf("got the status %q of %s, want %q", got, name, want)
	}
}

// startWeb runs version 1 of web and leaves the step of version 2 running.
func (r *releases) startWeb(options ...specOption) {
	r.Helper()
	options = append(options, migrating)
	r.deploy("web", 1, options...)
	r.exit("web.pre-start.1", 0)
	r.deploy("web", 2, options...)
}

func TestHolds(t *testing.T) {
	for name, run := range map[string]func(*releases){
		"a new service starts after its steps": func(r *releases) {
			r.deploy("web", 1, withSteps("one", "two"))
			r.want("web.pre-start.1=1")
			r.wantStatus("web", "update in progress: pre_start one on NODE")
			r.exit("web.pre-start.1", 0)
			r.want("web.pre-start.2=1")
			r.exit("web.pre-start.2", 0)
			r.want("web.1=1")
			r.wantStatus("web", "")
		},
		"a crash and a new replica get the old template": func(r *releases) {
			r.startWeb()
			r.exit("web.1", 1)
			r.deploy("web", 2, migrating, withReplicas(2))
			r.want("web.1=1 web.2=1 web.pre-start.1=2")
			r.exit("web.pre-start.1", 0)
			r.want("web.1=2 web.2=2")
			r.wantStatus("web", "update completed")
		},
		"a restart and scaling run no step": func(r *releases) {
			r.startWeb()
			r.exit("web.pre-start.1", 0)
			r.exit("web.1", 1)
			r.deploy("web", 2, migrating, withReplicas(2))
			r.want("web.1=2 web.2=2")
		},
		"a failure pauses until an update that is no scaling": func(r *releases) {
			r.startWeb(onFailure(swarm.UpdateFailureActionContinue))
			r.exit("web.pre-start.1", 3)
			r.wantStatus("web", "update paused: pre_start migrate failed on NODE: exit 3")
			r.deploy("web", 2, migrating, withReplicas(2))
			r.want("web.1=1 web.2=1")
			r.deploy("web", 2, migrating, withReplicas(2))
			r.want("web.1=1 web.2=1 web.pre-start.1=2")
		},
		"a failure rolls back": func(r *releases) {
			r.startWeb(onFailure(swarm.UpdateFailureActionRollback))
			old := r.task("web.1").ID
			r.exit("web.pre-start.1", 3)
			r.wantStatus("web", "rollback completed: pre_start migrate failed on NODE: exit 3")
			if r.task("web.1").ID != old {
				r.Error("the old task was replaced")
			}
		},
		"a lost step is not repeated": func(r *releases) {
			r.startWeb()
			node := r.task("web.pre-start.1").NodeID
			r.SetNodeState(node, swarm.NodeStateDown)
			r.wantStatus("web", "update paused: pre_start migrate failed on NODE: its node was lost")
			r.SetNodeState(node, swarm.NodeStateReady)
			r.want("web.1=1")
		},
		"a step finishes on a drained node": func(r *releases) {
			r.startWeb()
			plantest.Change(r.Swarm, r.task("web.pre-start.1").NodeID, func(n *cluster.Node) {
				n.Spec.Availability = swarm.NodeAvailabilityDrain
			})
			r.Settle()
			r.want("web.1=1 web.pre-start.1=2")
		},
		"a deploy waits for the running step": func(r *releases) {
			r.startWeb()
			r.deploy("web", 3, migrating)
			r.want("web.1=1 web.pre-start.1=2")
			r.wantStatus("web", "update in progress: waits for pre_start migrate of an earlier update to end")
			r.exit("web.pre-start.1", 0)
			r.want("web.1=1 web.pre-start.1=3")
		},
		"no rollback leads to a template whose steps have not run": func(r *releases) {
			r.startWeb()
			r.exit("web.pre-start.1", 1)
			r.deploy("web", 3, migrating)
			for range 2 {
				r.rollBack("web")
				r.want("web.1=1")
				r.wantStatus("web", "rollback completed")
			}
		},
		"a rollback after the release runs no step": func(r *releases) {
			r.startWeb()
			r.exit("web.pre-start.1", 0)
			r.rollBack("web")
			r.want("web.1=1")
		},
		"a stack's rollback runs no step": func(r *releases) {
			r.startWeb()
			r.send(transition.StackRollback, "web", 0, migrating)
			r.send(transition.StackRollback, "gone", 0, migrating)
			r.Settle()
			r.want("gone.1=0 web.1=0")
		},
		"the template in force needs no step": func(r *releases) {
			r.startWeb()
			r.exit("web.pre-start.1", 1)
			r.deploy("web", 1, migrating)
			r.want("web.1=1")
			r.wantStatus("web", "update completed")
		},
		"a rollback stops the step of a new service": func(r *releases) {
			r.deploy("web", 1, migrating)
			r.rollBack("web")
			r.want("")
			r.wantStatus("web", "update paused: it was stopped by a rollback, and has no earlier version")
		},
		"without replicas the steps wait": func(r *releases) {
			r.deploy("web", 1, migrating, withReplicas(0))
			r.deploy("worker", 1, dependingOn("web"))
			r.want("worker.1=1")
			r.wantStatus("web", "")
			r.deploy("web", 1, migrating)
			r.want("web.pre-start.1=1 worker.1=1")
		},
		"a global service has one step": func(r *releases) {
			r.startWeb(func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}} })
			r.want("web.a=1 web.b=1 web.pre-start.1=2")
			r.exit("web.pre-start.1", 0)
			r.want("web.a=2 web.b=2")
		},
		"a job's run waits": func(r *releases) {
			r.startWeb(asJob)
			r.want("web.pre-start.1=2")
			r.exit("web.pre-start.1", 0)
			if t := r.task("web"); t.IsSide() || t.Spec.ContainerSpec.Image != "v:2" {
				r.Errorf("got task %s, want the job's", t.Name())
			}
		},
		"a schedule runs the old template": func(r *releases) {
			r.startWeb(asJob, func(s *swarm.ServiceSpec) { s.Labels[cluster.LabelSchedule] = "@daily" })
			if _, err := r.control.RunService(r.Context(), "web"); err != nil {
				r.Fatal(err)
			}
			r.Settle()
			if tasks := r.Tasks(r.service("web").ID); len(tasks) != 1 || tasks[0].Spec.ContainerSpec.Image != "v:1" {
				r.Errorf("got the tasks %+v, want one of version 1", tasks)
			}
		},
		"the writer of a step's volume stops for it": func(r *releases) {
			r.deploy("web", 1, migrating, writingData, withReplicas(2))
			home := r.task("web.pre-start.1").NodeID
			r.exit("web.pre-start.1", 0)
			r.deploy("web", 2, withSteps("one", "two"), writingData, withReplicas(2))
			r.want("web.2=1 web.pre-start.1=2")
			r.exit("web.pre-start.1", 0)
			r.want("web.2=1 web.pre-start.2=2")
			step := r.task("web.pre-start.2")
			r.exit("web.pre-start.2", 1)
			r.want("web.1=1 web.2=1")
			if node := r.task("web.1").NodeID; node != home || step.NodeID != home {
				r.Errorf("the task is on %s and the step on %s, want both on %s", node, step.NodeID, home)
			}
		},
		"a writer that may overlap serves on": func(r *releases) {
			r.startWeb(writingData, func(s *swarm.ServiceSpec) { s.Labels["shoal.data.overlap"] = "true" })
			r.want("web.1=1 web.pre-start.1=2")
		},
		"dependents follow a success and pause at a failure": func(r *releases) {
			r.deploy("worker", 1)
			r.deploy("mail", 1)
			r.startWeb()
			r.deploy("worker", 2, dependingOn("web"))
			r.deploy("mail", 2, dependingOn("worker"))
			r.wantStatus("worker", "update in progress: waits for web")
			r.exit("web.pre-start.1", 1)
			r.want("mail.1=1 web.1=1 worker.1=1")
			r.wantStatus("mail", "update paused: it waits for web, which has failed")
			r.deploy("web", 2, migrating)
			r.exit("web.pre-start.1", 0)
			r.want("mail.1=2 web.1=2 worker.1=2")
		},
		"dependents do not outlast a rollback": func(r *releases) {
			r.deploy("worker", 1)
			r.startWeb()
			r.deploy("worker", 2, dependingOn("web"))
			r.deploy("new", 2, dependingOn("web"))
			r.rollBack("web")
			r.want("web.1=1 worker.1=1")
			r.wantStatus("worker", "update paused: it waited for web, which was rolled back")
		},
		"a dependency must complete with its new template": func(r *releases) {
			never := &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
			once := func(s *swarm.ServiceSpec) { s.TaskTemplate.RestartPolicy = never }
			after := dependingOn("migrate:service_completed_successfully")
			for version, code := range []int{1, 0, 1, 0} {
				r.send(transition.Forward, "migrate", version, once)
				r.deploy("web", version, after)
				r.exit("migrate.1", code)
				r.want([]string{"", "web.1=1", "web.1=1", "web.1=3"}[version])
			}
			r.wantStatus("migrate", "update completed")
		},
	} {
		t.Run(name, func(t *testing.T) { run(newReleases(t)) })
	}
}

func TestTheAPIShowsStepsButNoReplicas(t *testing.T) {
	r := newReleases(t)
	r.startWeb()

	for filter, want := range map[string]int{"": 3, "desired-state=running": 1, "_up-to-date=true": 0} {
		filters := map[string][]string{"service": {"web"}}
		if key, value, ok := strings.Cut(filter, "="); ok {
			filters[key] = []string{value}
		}
		if tasks, err := r.control.Tasks(t.Context(), filters); err != nil || len(tasks) != want {
			t.Errorf("filter %q: got %d tasks, %v; want %d", filter, len(tasks), err, want)
		}
	}
	if got := status.CountTasks(r.Store.Snapshot(), r.service("web")); got.RunningTasks != 1 {
		t.Errorf("got %+v, want one running task", got)
	}

	step := r.task("web.pre-start.1")
	r.exit("web.pre-start.1", 3)
	got, err := r.control.ServiceSteps(t.Context(), "web")
	if err != nil || !got.Held || len(got.Steps) != 1 {
		t.Fatalf("got %+v, %v; want a hold with one step", got, err)
	}
	if s := got.Steps[0]; s.Task != step.ID || s.Failure != "exit 3" || s.ExitCode != 3 || s.Command != "migrate" {
		t.Errorf("got the step %+v, want task %s with exit 3", s, step.ID)
	}
}

func TestTheAPINamesTheStepOfAnEarlierUpdate(t *testing.T) {
	r := newReleases(t)
	r.startWeb()
	r.deploy("web", 3, migrating)

	got, err := r.control.ServiceSteps(t.Context(), "web")
	if want := "an earlier update's pre_start migrate"; err != nil || strings.Join(got.WaitsFor, ", ") != want {
		t.Errorf("got %+v, %v; want a wait for %s", got, err, want)
	}

	waiting := placement.Explain(r.Store.Snapshot(), r.service("web"), time.Time{}).Waiting
	if len(waiting) != 1 || len(waiting[0].Tasks) != 1 || !strings.Contains(waiting[0].Reason, "an earlier update") {
		t.Errorf("the explanation has %+v, want one task that waits for that step", waiting)
	}
}

func TestWhatTheTemplateInForceNamesIsInUse(t *testing.T) {
	r := newReleases(t)
	overlay, err := r.control.CreateNetwork(t.Context(), network.CreateRequest{Name: "net", Driver: "overlay"})
	if err != nil {
		t.Fatal(err)
	}
	secret := &cluster.Secret{}
	secret.ID, secret.Spec.Name = "key", "key"
	r.Put(secret)

	r.deploy("web", 1, func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: overlay}}
		s.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{
			{SecretID: "key", SecretName: "key", File: &swarm.SecretReferenceFileTarget{Name: "key"}},
		}
	})
	r.deploy("web", 2, migrating)

	ctx := t.Context()
	for _, err := range []error{r.control.RemoveNetwork(ctx, "net", false), r.control.RemoveSecret(ctx, "key")} {
		if err == nil || !strings.Contains(err.Error(), "in use by") {
			t.Errorf("got %v, want a refusal", err)
		}
	}
	if vips := r.service("web").Endpoint.VirtualIPs; len(vips) != 1 {
		t.Errorf("got the addresses %v, want the one on net", vips)
	}
}

func TestHooksAreChecked(t *testing.T) {
	for label, want := range map[string]string{
		`./migrate`:                                  `it takes a list such as`,
		`[{"command":"./migrate"}]`:                  `unexpected string in command`,
		`[{"command":["a"],"per_replica":true}]`:     `unknown field "per_replica"`,
		`[{"command":["a"]}] x`:                      `text follows the list`,
		`[{"command":["a"]},{}]`:                     `hook 2: it has no command`,
		`[{"image":"UPPER"}]`:                        `"UPPER" is not a valid repository/tag`,
		`[{"command":["a"],"working_dir":"b"}]`:      `"b" is not an absolute path`,
		`[{"command":["a"],"environment":["NAME"]}]`: `"NAME" is not NAME=VALUE`,
		`[{"command":["a"],"privileged":true}]`:      `asks for a privileged hook (label shoal.pre-start)`,
	} {
		web := spec("web", 1)
		web.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelPreStart: label}
		_, err := newReleases(t).control.CreateService(t.Context(), web, control.UpdateOptions{})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", label, err, want)
		}
	}
}

func TestFenceAroundHooks(t *testing.T) {
	hook := func(key, fields string) string { return onContainer(label(key, `[{"command":["a"]`+fields+`}]`)) }
	w := newTwoStacks(t)
	for _, key := range cluster.HookLabels {
		w.want(w.deploy(w.anna, "shop_web", hook(key, "")), "")
		w.want(w.deploy(w.anna, "shop_web", hook(key, `,"privileged":true`)), "a privileged hook")
	}
}

func TestNoTaskHasATemplateBeforeItsSteps(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		r := newReleases(t)
		migrated := map[string]bool{}
		for range rapid.IntRange(1, 12).Draw(rt, "events") {
			running := r.Running()
			switch event := rapid.IntRange(0, 4).Draw(rt, "event"); {
			case event == 0 && r.service("web") != nil && r.service("web").PreviousSpec != nil:
				r.rollBack("web")
			case event < 3 && len(running) > 0:
				task, code := rapid.SampledFrom(running).Draw(rt, "task"), rapid.IntRange(0, 1).Draw(rt, "code")
				if task.IsHook() && code == 0 {
					migrated[task.Spec.ContainerSpec.Image] = true
				}
				r.exit(task.Name(), code)
			default:
				action := rapid.SampledFrom([]swarm.FailureAction{"pause", "rollback"}).Draw(rt, "action")
				replicas := withReplicas(rapid.Uint64Range(0, 2).Draw(rt, "replicas"))
				r.deploy("web", rapid.IntRange(1, 3).Draw(rt, "version"), migrating, onFailure(action), replicas)
			}

			for _, task := range r.Running() {
				if image := task.Spec.ContainerSpec.Image; !task.IsSide() && !migrated[image] {
					rt.Fatalf("%s runs %s, whose step has not succeeded", task.Name(), image)
				}
			}
		}
	})
}
