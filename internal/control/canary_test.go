package control_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/control/tagcheck"
	"shoal.dev/shoal/internal/lib/verdict"
	"shoal.dev/shoal/internal/monitor/status"
)

func withLabel(key, value string) specOption {
	return func(s *swarm.ServiceSpec) { s.Labels[key] = value }
}

var (
	oneCanary = withLabel(cluster.LabelCanary, "1")
	two       = withReplicas(2)
)

// newTrial returns a swarm in which web has two replicas of version 1, and a canary of version 2.
func newTrial(t *testing.T, options ...specOption) *releases {
	r := newReleases(t)
	options = append([]specOption{two, oneCanary}, options...)
	r.deploy("web", 1, options...)
	r.deploy("web", 2, options...)
	r.want("web.1=1 web.2=1 web.3=2")
	r.wantStatus("web", "update in progress: 1 canary waits for promotion")
	return r
}

// judge gives the trial of web a standing.
func (r *releases) judge(standing verdict.Standing) {
	r.Helper()
	r.Standings[r.service("web").Canary.StartedAt] = standing
	r.Settle()
}

func (r *releases) promote() {
	r.Helper()
	if err := r.control.PromoteService(r.Context(), "web"); err != nil {
		r.Fatal(err)
	}
	r.Settle()
}

func (r *releases) changeNodeOf(task string, change func(*cluster.Node)) {
	r.Helper()
	plantest.Change(r.Swarm, r.task(task).NodeID, change)
	r.Settle()
}

func drain(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityDrain }
func lose(n *cluster.Node)  { n.Status.State = swarm.NodeStateDown }

func TestEventsOfATrial(t *testing.T) {
	const (
		trying, old, updated = "web.1=1 web.2=1 web.3=2", "web.1=1 web.2=1", "web.1=2 web.2=2"
		waiting              = "update in progress: 1 canary waits for promotion"
		worse                = "canaries failed 9 of 41 requests, old tasks 0 of 130"
	)
	judged := func(s verdict.Standing) func(*releases) { return func(r *releases) { r.judge(s) } }
	deploy := func(version int, options ...specOption) func(*releases) {
		return func(r *releases) { r.deploy("web", version, options...) }
	}
	due := 5 * time.Minute
	never := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	}

	for _, c := range []struct {
		name          string
		option        specOption
		event         func(*releases)
		tasks, status string
	}{
		{"the time is not up", nil, judged(verdict.Standing{Watched: due - 1}), trying, waiting},
		{"the time is up", nil, judged(verdict.Standing{Watched: due, Canary: verdict.Side{Requests: 30}}), updated,
			"update completed: promoted after canaries failed 0 of 30 requests, old tasks 0 of 0"},
		{"few requests", nil, judged(verdict.Standing{Watched: due, Canary: verdict.Side{Requests: 29}}), updated,
			"update completed: promoted by health, since the canaries had only 29 requests"},
		{"no requests", nil, judged(verdict.Standing{Watched: due}), updated,
			"update completed: promoted by health, since the canaries had no requests"},
		{"no edge", nil, judged(verdict.Standing{Watched: due, NoEdge: true}), updated,
			"update completed: promoted by health, since no edge serves it"},
		{"the time stands still", nil, judged(verdict.Standing{Watched: due, Why: "no edge reports"}), trying, waiting},
		{"it has for too long", nil, judged(verdict.Standing{Stopped: 15 * time.Minute, Why: "no edge reports"}), old,
			"rollback completed: the canaries could not be judged for 15m: no edge reports"},
		{"manual", withLabel(cluster.LabelCanaryPromote, "manual"), judged(verdict.Standing{Watched: time.Hour}),
			trying, waiting},
		{"by hand", nil, (*releases).promote, updated, "update completed: promoted by hand"},
		{"worse, whatever the action", onFailure(swarm.UpdateFailureActionContinue),
			judged(verdict.Standing{Watched: due, Failure: worse}), old, "rollback completed: " + worse},
		{"a rollback by hand", nil, func(r *releases) { r.rollBack("web") }, old, "rollback completed"},
		{"the canary fails", nil, func(r *releases) { r.exit("web.3", 1) }, old,
			"rollback completed: canary web.3 on NODE failed"},
		{"the canary exits", never, func(r *releases) { r.exit("web.3", 0) }, old,
			"rollback completed: canary web.3 on NODE exited with code 0"},
		{"a replica crashes", nil, func(r *releases) { r.exit("web.1", 1) }, trying, waiting},
		{"a replica's node is drained", nil, func(r *releases) { r.changeNodeOf("web.1", drain) }, trying, waiting},
		{"the canary's node is drained", nil, func(r *releases) { r.changeNodeOf("web.3", drain) }, trying, waiting},
		{"the canary's node is lost", nil, func(r *releases) { r.changeNodeOf("web.3", lose) }, trying, waiting},
		{"the canary's node reboots", never, func(r *releases) {
			r.Report(r.task("web.3").ID,
				swarm.TaskStatus{State: swarm.TaskStateFailed, Message: cluster.TaskUnwatchedMessage})
			r.Settle()
		}, trying, waiting},
		{"scaled up", nil, deploy(2, oneCanary, withReplicas(3)), trying + " web.4=1", waiting},
		{"scaled down", nil, deploy(2, oneCanary), "web.1=1 web.3=2", waiting},
		{"a newer template", nil, deploy(3, oneCanary, two), "web.1=1 web.2=1 web.3=3", waiting},
		{"a newer one without canaries", nil, deploy(3, two), "web.1=3 web.2=3", "update completed"},
		{"the previous template", nil, deploy(1, oneCanary, two), old, ""},
		{"the label is removed", nil, deploy(2, two), updated, "update completed"},
		{"more canaries", nil, deploy(2, withLabel(cluster.LabelCanary, "2"), two), trying + " web.4=2",
			"update in progress: 2 canaries wait for promotion"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var options []specOption
			if c.option != nil {
				options = append(options, c.option)
			}

			r := newTrial(t, options...)
			first := r.task("web.1").ID
			c.event(r)
			r.want(c.tasks)
			r.wantStatus("web", c.status)

			s := r.service("web")
			if c.tasks == old && r.task("web.1").ID != first {
				t.Error("the rollback replaced a replica")
			}
			if isOver := !strings.HasPrefix(c.status, "update in progress"); isOver != (s.Canary == nil) {
				t.Errorf("got the canaries %+v with the status %q", s.Canary, c.status)
			}
			if s.PreviousSpec != nil && cluster.ImageOf(s.PreviousSpec) != "v:1" {
				t.Errorf("got the previous image %s, want v:1", cluster.ImageOf(s.PreviousSpec))
			}
		})
	}
}

func TestARollbackOfCanariesKeepsTheScale(t *testing.T) {
	for name, rollBack := range map[string]func(*releases){
		"by hand":    func(r *releases) { r.rollBack("web") },
		"by verdict": func(r *releases) { r.judge(verdict.Standing{Failure: "worse"}) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newTrial(t)
			r.deploy("web", 2, oneCanary, withReplicas(3))
			rollBack(r)
			r.want("web.1=1 web.2=1 web.4=1")
		})
	}
}

func TestWhatStartsATrialAgain(t *testing.T) {
	r := newTrial(t)
	first := *r.service("web").Canary
	if first.Share != 1.0/3 {
		t.Errorf("got the share %v, want a third", first.Share)
	}

	r.deploy("web", 2, oneCanary, withReplicas(5), withLabel(cluster.LabelCanaryPromote, "1h"))
	if got := *r.service("web").Canary; got != first {
		t.Errorf("after scaling: got %+v, want %+v", got, first)
	}

	r.deploy("web", 3, oneCanary, two)
	if got := r.service("web").Canary; !got.StartedAt.After(first.StartedAt) {
		t.Errorf("after a newer template: got %+v, want another trial than %+v", got, first)
	}
}

func TestScalingToZeroPromotesNothing(t *testing.T) {
	r := newTrial(t)
	r.deploy("web", 2, oneCanary, withReplicas(0))
	r.want("")
	r.wantStatus("web", "")

	r.deploy("web", 2, oneCanary, two)
	r.want("web.1=1 web.2=1 web.3=2")

	r.deploy("web", 2, oneCanary, withReplicas(0))
	r.promote()
	r.wantStatus("web", "update completed: promoted by hand")
}

func TestAServiceThatNeverRanHasNoCanaries(t *testing.T) {
	r := newReleases(t)
	r.deploy("web", 1, oneCanary, withReplicas(0))
	r.deploy("web", 2, oneCanary, two)
	r.want("web.1=2 web.2=2")
}

func TestANewPlacementHasNoCanaries(t *testing.T) {
	r := newReleases(t)
	r.deploy("web", 1, oneCanary)
	r.deploy("web", 1, oneCanary, func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id != " + r.task("web.1").NodeID}}
	})
	r.want("web.1=1")
	r.wantStatus("web", "update completed")
}

func TestAnAutoscalerAddsThePreviousVersion(t *testing.T) {
	reserving := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{NanoCPUs: 1e8}}
	}
	r := newTrial(t, withLabel(cluster.LabelScaleMax, "5"), withLabel("shoal.autoscale.cpu", "50"), reserving)
	plantest.Change(r.Swarm, r.service("web").ID, func(s *cluster.Service) {
		s.Scale = &cluster.ScaleStatus{Replicas: 3}
	})
	r.Settle()
	r.want("web.1=1 web.2=1 web.3=2 web.4=1")
}

func TestStepsRunBeforeCanaries(t *testing.T) {
	start := func(t *testing.T) *releases {
		r := newReleases(t)
		r.deploy("web", 1)
		r.deploy("web", 2, oneCanary, migrating)
		r.want("web.1=1 web.pre-start.1=2")
		return r
	}

	t.Run("they succeed", func(t *testing.T) {
		r := start(t)
		r.exit("web.pre-start", 0)
		r.want("web.1=1 web.2=2")

		r.deploy("web", 3, oneCanary, migrating)
		r.want("web.1=1 web.pre-start.1=3")
	})
	t.Run("they fail", func(t *testing.T) {
		r := start(t)
		r.exit("web.pre-start", 1)
		r.want("web.1=1")

		r.rollBack("web")
		if s := r.service("web"); s.Canary != nil || s.HookWait != nil {
			t.Errorf("got %+v and %+v after the rollback", s.Canary, s.HookWait)
		}
	})
	t.Run("a promotion does not skip them", func(t *testing.T) {
		r := start(t)
		r.promote()
		r.want("web.1=1 web.pre-start.1=2")

		r.exit("web.pre-start", 0)
		r.want("web.1=2")
	})
}

func TestAStepWaitsForItsDependencysPromotion(t *testing.T) {
	r := newReleases(t)
	r.deploy("web", 1)
	r.deploy("app", 1, dependingOn("web"))
	r.deploy("web", 2, oneCanary)
	r.deploy("app", 2, dependingOn("web"), migrating)
	r.want("app.1=1 web.1=1 web.2=2")

	r.promote()
	r.want("app.1=1 app.pre-start.1=2 web.1=2")
}

func TestATemplateThatComesDuringTheRollout(t *testing.T) {
	slowly := func(s *swarm.ServiceSpec) { s.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Delay: time.Hour} }
	r := newTrial(t, slowly)
	r.promote()
	r.want("web.1=2 web.2=1 web.3=2")

	r.deploy("web", 3, oneCanary, two)
	r.want("web.1=2 web.2=1 web.3=3")

	r.exit("web.3", 1)
	r.want("web.1=1 web.2=1")
}

func TestAPausedRolloutEndsItsCanaries(t *testing.T) {
	r := newTrial(t, func(s *swarm.ServiceSpec) {
		s.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Delay: time.Hour, Monitor: time.Hour}
	})
	r.promote()
	r.exit("web.1", 1)
	r.want("web.1=2 web.2=1")

	r.deploy("web", 3, oneCanary, two)
	r.exit("web.1", 1)
	r.want("web.1=1 web.2=1 web.3=3")
}

// An update stays paused after a single crash, also if the service has run well ever since.
func TestAPausedUpdateThatReachedAllReplicasIsReturnedTo(t *testing.T) {
	r := newReleases(t)
	r.deploy("web", 1)
	r.deploy("web", 2, func(s *swarm.ServiceSpec) { s.UpdateConfig = &swarm.UpdateConfig{Monitor: time.Hour} })
	r.exit("web.1", 1)
	r.want("web.1=2")

	r.deploy("web", 3, oneCanary)
	r.exit("web.2", 1)
	r.want("web.1=2")
}

func TestACanaryWithoutRoom(t *testing.T) {
	alone := func(s *swarm.ServiceSpec) { s.TaskTemplate.Placement = &swarm.Placement{MaxReplicas: 1} }
	r := newReleases(t)
	r.deploy("web", 1, two, alone)
	r.deploy("web", 2, two, alone, oneCanary)
	r.wantStatus("web", "update in progress: 1 canary waits for a node")

	r.judge(verdict.Standing{Stopped: time.Hour, Why: "a canary does not run"})
	r.wantStatus("web", "rollback completed: the canaries could not be judged for 15m: no suitable node "+
		"(max replicas per node limit exceed; 1 node not available for new tasks)")
}

func TestWhatStockClientsSeeOfCanaries(t *testing.T) {
	r := newTrial(t)
	tasks, _ := r.control.Tasks(r.Context(), map[string][]string{"service": {"web"}, "_up-to-date": {"true"}})
	if len(tasks) > 0 {
		t.Errorf("got %d tasks that are up to date, want none", len(tasks))
	}
	if got := status.CountTasks(r.Store.Snapshot(), r.service("web")); got.RunningTasks != 2 {
		t.Errorf("got %+v, want two running tasks", got)
	}
	if r.task("web.3").Labels[cluster.LabelCanaryTask] != "true" || len(r.service("web").Spec.Labels) != 1 {
		t.Errorf("got the labels %v on the canary, and %v on its service", r.task("web.3").Labels,
			r.service("web").Spec.Labels)
	}

	progress, err := r.control.CanaryProgress(r.Context(), "web")
	if err != nil || progress.Running != 1 || progress.PromoteAfter != 5*time.Minute {
		t.Errorf("got %+v and %v, want one canary for 5m", progress, err)
	}
}

func TestPromotingWithoutCanaries(t *testing.T) {
	r := newTrial(t)
	r.judge(verdict.Standing{Failure: "worse"})
	err := r.control.PromoteService(r.Context(), "web")
	if want := "service web has no canaries to promote: rollback completed: worse"; err == nil || err.Error() != want {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestAFollowedTagWaitsForItsCanaries(t *testing.T) {
	digest := func(c string) string { return "sha256:" + strings.Repeat(c, 64) }
	follow := func(r *releases, c string) {
		r.Helper()
		found := []tagcheck.Finding{{Service: r.service("web"), Digest: digest(c)}}
		if err := stack.New(r.control).FollowTags(r.Context(), found); err != nil {
			r.Fatal(err)
		}
		r.Settle()
	}

	r := newReleases(t)
	r.deploy("web", 1, oneCanary, withLabel(cluster.LabelImageCheck, "1h"), func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Image += "@" + digest("a")
	})
	follow(r, "b")
	follow(r, "c")
	r.want("web.1=1@" + digest("a") + " web.2=1@" + digest("b"))

	r.judge(verdict.Standing{Failure: "worse"})
	follow(r, "b")
	r.want("web.1=1@" + digest("a"))
}

func TestARotationStartsTheTrialAgain(t *testing.T) {
	r := newReleases(t)
	secret := swarm.SecretSpec{Annotations: swarm.Annotations{Name: "key"}, Data: []byte("1")}
	id, err := r.control.CreateSecret(r.Context(), secret)
	if err != nil {
		t.Fatal(err)
	}

	withSecret := func(s *swarm.ServiceSpec) {
		file := &swarm.SecretReferenceFileTarget{Name: "key", UID: "0", GID: "0"}
		s.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretID: id, SecretName: "key", File: file}}
	}
	r.deploy("web", 1, withSecret)
	r.deploy("web", 2, withSecret, oneCanary)
	first := r.task("web.2").ID

	if _, err := r.control.RotateSecret(r.Context(), "key", []byte("2")); err != nil {
		t.Fatal(err)
	}
	r.Settle()
	r.want("web.1=1 web.2=2")
	if r.task("web.2").ID == first {
		t.Error("the canary has kept the old secret")
	}
}

func TestWhoMayPromote(t *testing.T) {
	inShop := withLabel(cluster.LabelStack, "shop")
	onHost := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/srv", Target: "/srv"}}
	}

	for _, c := range []struct {
		name, stack string
		option      specOption
		refusal     string
	}{
		{"the stack's operator", "shop", inShop, ""},
		{"another stack's", "blog", inShop, "not found"},
		{"a template outside the fence", "shop", onHost, "needs an admin"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newReleases(t)
			r.deploy("shop_web", 1, inShop)
			r.deploy("shop_web", 2, inShop, oneCanary, c.option)

			anna := roles.Person{Name: "anna", Grants: []cluster.Grant{cluster.OperatorOf(c.stack)}}
			err := r.control.PromoteService(roles.WithPerson(t.Context(), anna), "shop_web")
			if (err != nil) != (c.refusal != "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
				t.Fatalf("got %v, want %q", err, c.refusal)
			}

			entries := slices.Collect(r.Store.Snapshot().AuditNewestFirst())
			if isAudited := len(entries) > 0 && entries[0].Action == "promote"; isAudited != (err == nil) {
				t.Errorf("got the audit entries %+v after the result %v", entries, err)
			}
		})
	}
}
