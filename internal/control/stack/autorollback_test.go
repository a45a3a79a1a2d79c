package stack_test

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/tagcheck"
)

func labeled(key, value string) specOption {
	return func(s *swarm.ServiceSpec) { s.Labels[key] = value }
}

// stalling makes a service's tasks stay starting, under withStallingTasks.
var stalling = withVariable("STALL=1")

func withStallingTasks(t *testing.T, name string, test func(stackRig)) {
	t.Run(name, func(t *testing.T) {
		withStacks(t, func(r stackRig) {
			r.Stalls = func(t *cluster.Task) bool { return !t.IsSide() && len(t.Spec.ContainerSpec.Env) > 0 }
			test(r)
		})
	})
}

// reportAs changes the state part of a service's task that is in the given state, as its node would.
func (r stackRig) reportAs(service string, state swarm.TaskState, edit func(*cluster.Task)) {
	r.Helper()
	tasks := r.Tasks(r.service(service).ID)
	i := slices.IndexFunc(tasks, func(t *cluster.Task) bool { return t.Status.State == state })
	if i < 0 {
		r.Fatalf("%s has no task that is %s", service, state)
	}

	t := cluster.ShallowCopy(tasks[i])
	edit(t)
	if _, _, err := r.Store.Propose(r.Context(), []store.Group{{Changes: []store.Change{store.PutState(t)}}}); err != nil {
		r.Fatal(err)
	}
	r.pass()
}

func (r stackRig) failTask(service string, state swarm.TaskState, kind cluster.FindingKind) {
	r.Helper()
	r.reportAs(service, state, func(t *cluster.Task) {
		t.Finding = &cluster.Finding{Kind: kind, Message: "the cause"}
		t.SetStatus(swarm.TaskStatus{State: swarm.TaskStateFailed, Err: "exit 1"}, r.Store.Now())
	})
}

// leadPastReadyTimeout lets one leader wait until the default deadline has passed.
func (r stackRig) leadPastReadyTimeout() {
	term, cancel := context.WithTimeout(r.Context(), cluster.DefaultReadyTimeout+time.Second)
	defer cancel()

	r.stacks.RunRollouts(term, r.Store, slog.New(slog.DiscardHandler))
	r.pass()
}

// wantFailure compares the history, and checks that the reason of the last revision has the given words.
func (r stackRig) wantFailure(history, words string) cluster.Outcome {
	r.Helper()
	revisions := r.wantHistory(history).Revisions
	o := revisions[len(revisions)-1].Outcome
	if !strings.Contains(o.Reason, words) {
		r.Errorf("got the reason %q, want it to have %q", o.Reason, words)
	}
	return o
}

func TestFailedRevisionGoesBackByDefault(t *testing.T) {
	withStallingTasks(t, "a task fails after a migration", func(r stackRig) {
		r.submit(part("web", 1), part("worker", 1))
		r.submit(part("web", 2, migrating, stalling), part("worker", 2), part("added", 2))
		r.end("s_web.pre-start.1", 0)
		r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingOutOfMemory)

		r.want("s_web.1=1 s_worker.1=1")
		if o := r.wantFailure("1=live 2=failed", "s_web: the cause"); !slices.Equal(o.Migrated, []string{"s_web"}) {
			r.Errorf("got %+v, want that s_web has migrated", o)
		}

		r.submit(part("web", 3, migrating), part("worker", 1))
		r.end("s_web.pre-start.1", 1)
		if findings := r.wantHistory("1=live 2=failed 3=failed").Services[0].Findings; len(findings) > 0 {
			r.Errorf("got the findings %+v, want none of revision 2", findings)
		}
	})
	withStallingTasks(t, "the next revision does not show the earlier cause", func(r stackRig) {
		r.submit(part("db", 1), part("web", 1))
		r.submit(part("db", 1), part("web", 2, stalling))
		r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingOutOfMemory)
		if findings := r.wantHistory("1=live 2=failed").Services[1].Findings; len(findings) != 1 {
			r.Errorf("got the findings %+v, want that of the failed task", findings)
		}

		r.submit(part("db", 3, stalling), part("web", 3, dependingOn("db")))
		if findings := r.wantHistory("1=superseded 2=failed 3=rolling").Services[1].Findings; len(findings) > 0 {
			r.Errorf("got the findings %+v, want none of revision 2", findings)
		}
	})
	withStallingTasks(t, "a task that never took over is forgotten", func(r stackRig) {
		startingFirst := func(s *swarm.ServiceSpec) {
			s.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
		}
		r.submit(part("web", 1, startingFirst))
		r.submit(part("web", 2, startingFirst, stalling))
		r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingOutOfMemory)

		r.submit(part("web", 1, startingFirst, labeled("owner", "ann")))
		if findings := r.wantHistory("1=superseded 2=failed 3=live").Services[0].Findings; len(findings) > 0 {
			r.Errorf("got the findings %+v, want none of revision 2", findings)
		}
	})
	withStallingTasks(t, "a migration fails", func(r stackRig) {
		r.submit(part("db", 1), part("web", 1))
		r.submit(part("db", 2), part("web", 2, migrating, dependingOn("db")))
		r.end("s_web.pre-start.1", 1)

		r.want("s_db.1=1 s_web.1=1")
		if o := r.wantFailure("1=live 2=failed", "pre_start"); len(o.Migrated) > 0 {
			r.Errorf("got %+v, want no migration", o)
		}
	})
	withStallingTasks(t, "the verdict comes with the failed migration", func(r stackRig) {
		r.submit(part("web", 1))
		r.submit(part("web", 2, migrating))
		r.exit("s_web.pre-start.1", 1)
		r.lead()
		r.wantHistory("1=superseded 2=rolling") // the planners have yet to end the hold

		r.pass()
		if steps := r.wantHistory("1=live 2=failed").Services[0].Steps.Steps; len(steps) != 1 {
			r.Errorf("got the hooks %+v, want the one that has failed", steps)
		}
	})
	withStallingTasks(t, "the old migration service does not run again", func(r stackRig) {
		for version, code := range []int{0, 1} {
			r.submit(part("migrate", version, runningOnce),
				part("web", version, dependingOn("migrate:"+cluster.ServiceCompleted)))
			r.end("s_migrate", code)
		}
		r.want("s_web.1=0")
		r.wantFailure("1=live 2=failed", "s_migrate")
	})
	withStallingTasks(t, "a new service lacks its program", func(r stackRig) {
		r.submit(part("web", 1))
		r.submit(part("web", 2), part("added", 2, stalling))
		r.failTask("s_added", swarm.TaskStateStarting, cluster.FindingNoProgram)

		r.want("s_web.1=1")
		r.wantFailure("1=live 2=failed", "s_added: the cause")
	})
	withStallingTasks(t, "no node takes the task", func(r stackRig) {
		r.submit(part("web", 1))
		r.submit(part("web", 2, func(s *swarm.ServiceSpec) {
			s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.labels.typo==1"}}
		}))
		r.wantHistory("1=superseded 2=rolling")

		r.leadPastReadyTimeout()
		r.want("s_web.1=1")
		r.wantFailure("1=live 2=failed", "constraint")
	})
}

func TestFailedRevisionStays(t *testing.T) {
	for name, revisions := range map[string][]shoalapi.SubmittedService{
		"an explicit pause": {part("web", 1), part("web", 2, stalling, onFailure(swarm.UpdateFailureActionPause))},
		"a first revision":  {part("web", 2, stalling)},
	} {
		withStallingTasks(t, name, func(r stackRig) {
			for _, web := range revisions {
				r.submit(web)
			}
			r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingNoProgram)

			o := r.wantFailure([]string{"1=failed", "1=superseded 2=failed"}[len(revisions)-1], "the cause")
			if image := cluster.ImageOf(&r.service("s_web").Spec); o.WentBack || image != "v:2" {
				r.Errorf("got %+v and the image %s, want v:2 to stay", o, image)
			}

			r.submit(part("web", 3))
			r.want("s_web.1=3")
		})
	}

	withStallingTasks(t, "the mode swarm", func(r stackRig) {
		r.submit(part("web", 1, readAsSwarm))
		r.submit(part("web", 2, stalling, readAsSwarm))
		r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingNoProgram)

		o := r.wantFailure("1=superseded 2=failed", "update paused")
		if image := cluster.ImageOf(&r.service("s_web").Spec); o.WentBack || image != "v:2" {
			r.Errorf("got %+v and the image %s, want v:2 to stay", o, image)
		}
	})
	withStallingTasks(t, "a new image that may be migrating", func(r stackRig) {
		r.submit(part("web", 1))
		r.submit(part("web", 2, stalling))
		r.leadPastReadyTimeout()
		r.reportAs("s_web", swarm.TaskStateStarting, func(t *cluster.Task) {
			t.Finding = &cluster.Finding{Kind: cluster.FindingNotListening, Message: "the cause", IsOverdue: true}
		})
		r.wantFailure("1=superseded 2=failed", "the cause")

		r.Stalls = nil
		r.pass()
		r.want("s_web.1=2")
	})
}

func TestServiceWithDataGoesBackOnlyIfThatIsSafe(t *testing.T) {
	for name, c := range map[string]struct {
		version int
		overlap string
		failure cluster.FindingKind
		stays   bool
	}{
		"the same image":             {1, "false", cluster.FindingOutOfMemory, false},
		"a new image that has run":   {2, "false", cluster.FindingOutOfMemory, true},
		"a new image that never ran": {2, "false", cluster.FindingNoUser, false},
		"shared uploads":             {2, "true", cluster.FindingOutOfMemory, false},
	} {
		for _, action := range []swarm.FailureAction{"", swarm.UpdateFailureActionRollback} {
			withStallingTasks(t, name+"/failure_action="+string(action), func(r stackRig) {
				overlap := labeled(cluster.LabelOverlap, c.overlap)
				r.submit(part("db", 1, mounting("data"), overlap, onFailure(action)))
				r.submit(part("db", c.version, mounting("data"), overlap, onFailure(action), stalling))
				r.failTask("s_db", swarm.TaskStateStarting, c.failure)

				if !c.stays {
					r.want("s_db.1=1")
					r.wantFailure("1=live 2=failed", "s_db")
					return
				}

				r.want("")
				if o := r.wantFailure("1=superseded 2=failed", "the cause"); !slices.Equal(o.Stayed, []string{"s_db"}) {
					r.Errorf("got %+v, want that s_db has stayed", o)
				}
			})
		}
	}
}

// The rollout has ended at the timeout, so only the service's own failure action is left to see the crash.
func TestFailureActionKeepsANewProgramAfterItsRolloutHasEnded(t *testing.T) {
	withStallingTasks(t, "a crash after the timeout", func(r stackRig) {
		r.submit(part("db", 1, mounting("data"), goingBack))
		r.submit(part("db", 2, mounting("data"), goingBack, stalling))
		r.leadPastReadyTimeout()
		r.reportAs("s_db", swarm.TaskStateStarting, func(t *cluster.Task) {
			t.Finding = &cluster.Finding{Kind: cluster.FindingNotListening, Message: "the cause", IsOverdue: true}
		})
		r.wantFailure("1=superseded 2=failed", "the cause")

		r.failTask("s_db", swarm.TaskStateStarting, cluster.FindingOutOfMemory)
		r.want("")
		r.wantTag("s_db", "v:2")
	})
}

func TestTheRetryOfAnUnreadyRevisionEnds(t *testing.T) {
	withStallingTasks(t, "its task is never ready", func(r stackRig) {
		r.submit(part("db", 1, mounting("data")))
		r.submit(part("db", 2, mounting("data"), stalling))
		r.leadPastReadyTimeout()
		r.reportAs("s_db", swarm.TaskStateStarting, func(t *cluster.Task) {
			t.Finding = &cluster.Finding{Kind: cluster.FindingHealthCheck, Message: "the cause", IsOverdue: true}
			t.Sockets = &cluster.Sockets{Listening: []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:80")}}
			t.Notes = cluster.NewTaskNotes(&cluster.Writes{Volumes: []string{"data"}}, nil)
		})
		r.wantFailure("1=superseded 2=failed", "the cause")

		r.submit(part("db", 2, mounting("data"), stalling))
		r.leadPastReadyTimeout()
		if o := r.wantFailure("1=superseded 2=failed", "s_db"); !slices.Equal(o.Stayed, []string{"s_db"}) {
			r.Errorf("got %+v, want that s_db has stayed", o)
		}

		// Another revision has the same task.
		r.submit(part("db", 2, mounting("data"), stalling, labeled("a", "b")))
		r.leadPastReadyTimeout()
		r.wantFailure("1=superseded 2=failed 3=failed", "s_db")
	})
}

func TestFailedImageUpdateKeepsItsProgramOnItsData(t *testing.T) {
	withStacks(t, func(r stackRig) {
		digest := "sha256:" + strings.Repeat("2", 64)
		r.Stalls = func(t *cluster.Task) bool { return strings.HasSuffix(t.Spec.ContainerSpec.Image, digest) }
		r.submit(part("db", 1, mounting("data"), labeled(cluster.LabelImageCheck, "1h")))

		found := []tagcheck.Finding{{Service: r.service("s_db"), Digest: digest}}
		if err := r.stacks.FollowTags(r.Context(), found); err != nil {
			r.Fatal(err)
		}
		r.pass()
		r.failTask("s_db", swarm.TaskStateStarting, cluster.FindingOutOfMemory)

		r.want("")
		if o := r.wantFailure("1=superseded 2=failed", "the cause"); !slices.Equal(o.Stayed, []string{"s_db"}) {
			r.Errorf("got %+v, want that s_db has stayed", o)
		}
	})
}

func TestRollbackKeepsANewAllowlist(t *testing.T) {
	for name, action := range map[string]swarm.FailureAction{"by default": "", "explicit": "rollback"} {
		withStallingTasks(t, name, func(r stackRig) {
			r.submit(part("web", 1, serving(80)))
			r.submit(part("web", 2, serving(80), stalling, onFailure(action), labeled(cluster.LabelPublishFrom, "none")))
			r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingOutOfMemory)

			r.want("s_web.1=1")
			o, list := r.wantFailure("1=live 2=failed", "s_web"), r.service("s_web").Spec.Labels[cluster.LabelPublishFrom]
			if list != "none" || len(o.KeptRestrictions) != 1 {
				r.Errorf("got the allowlist %q and %+v, want that none is kept and named", list, o)
			}
		})
	}
}

func TestChangedPortIsComparedWithSockets(t *testing.T) {
	for name, c := range map[string]struct {
		before, after uint32
		check         string
		want          uint32
	}{
		"loses its listener": {80, 81, "true", 80},
		"was idle before":    {82, 81, "true", 81},
		"is corrected":       {81, 80, "true", 80},
		"is not checked":     {80, 81, "false", 81},
	} {
		withStallingTasks(t, name, func(r stackRig) {
			r.submit(part("web", 1, serving(c.before)))
			r.reportAs("s_web", swarm.TaskStateRunning, func(t *cluster.Task) {
				t.Sockets = &cluster.Sockets{Listening: []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:80")}}
			})

			r.submit(part("web", 1, serving(c.after), labeled(cluster.LabelReadyPort, c.check)))
			r.wantTarget("s_web", c.want)
			if c.want != c.after {
				r.wantFailure("1=live 2=failed", "listens on 80")
			}
		})
	}
}

func TestUnchangedServiceIsCheckedAgain(t *testing.T) {
	changeDatabase := func(r stackRig) {
		r.submit(part("db", 1), part("web", 1))
		r.submit(part("db", 2), part("web", 1))
		r.wantHistory("1=superseded 2=rolling")
	}

	withStallingTasks(t, "passes", func(r stackRig) {
		changeDatabase(r)
		r.reportAs("s_web", swarm.TaskStateRunning, func(t *cluster.Task) { t.Rechecked = t.Recheck })
		r.wantHistory("1=superseded 2=live")

		r.submit(part("db", 3), part("web", 1))
		r.wantHistory("1=superseded 2=superseded 3=rolling") // the earlier answer does not count
	})
	withStallingTasks(t, "turns unhealthy", func(r stackRig) {
		changeDatabase(r)
		r.failTask("s_web", swarm.TaskStateRunning, cluster.FindingHealthCheck)
		r.want("s_db.1=1 s_web.1=1")
		r.wantFailure("1=live 2=failed", "s_web: was healthy before")
	})
	withStallingTasks(t, "exits once and recovers", func(r stackRig) {
		changeDatabase(r)
		r.end("s_web.1", 1)
		r.wantHistory("1=superseded 2=live")
	})
	withStallingTasks(t, "restarts and stays unhealthy", func(r stackRig) {
		changeDatabase(r)
		r.Stalls = func(t *cluster.Task) bool { return t.ServiceName == "s_web" }
		r.end("s_web.1", 1)
		r.reportAs("s_web", swarm.TaskStateStarting, func(t *cluster.Task) {
			t.Finding = &cluster.Finding{Kind: cluster.FindingHealthCheck, Message: "the cause"}
		})
		r.wantHistory("1=superseded 2=rolling")

		r.leadPastReadyTimeout()
		r.want("s_db.1=1")
		r.wantFailure("1=live 2=failed", "the cause")
	})
	withStallingTasks(t, "loses its node", func(r stackRig) {
		changeDatabase(r)
		r.SetNodeState(r.task("s_web").NodeID, swarm.NodeStateDown)
		r.pass()
		r.wantHistory("1=superseded 2=live")
	})
}
