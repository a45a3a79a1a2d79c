package stack_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack"
)

// stacks is [releases] with a leader that rolls out the stack "s".
type stackRig struct {
	*releases
	stacks *stack.Controller
}

func withStacks(t *testing.T, test func(stackRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := newReleases(t)
		test(stackRig{r, stack.New(r.control)})
	})
}

// part returns the service s_NAME with the image v:VERSION, in the reading compose.
func part(name string, version int, options ...specOption) shoalapi.SubmittedService {
	s := spec("s_"+name, 1)
	s.Labels = map[string]string{cluster.LabelStack: "s", cluster.LabelCompatMode: "compose"}
	s.TaskTemplate.ContainerSpec.Image = fmt.Sprint("v:", version)
	for _, apply := range options {
		apply(&s)
	}
	return shoalapi.SubmittedService{Spec: s}
}

func stackOf(parts ...shoalapi.SubmittedService) shoalapi.Submission {
	return shoalapi.Submission{Services: parts, Prune: true}
}

func serving(target uint32) specOption {
	return func(s *swarm.ServiceSpec) {
		s.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{PublishedPort: 8080, TargetPort: target}}}
	}
}

func mounting(volume string) specOption {
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: volume, Target: "/d"}}
	}
}

func withVariable(v string) specOption {
	return func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Env = []string{v} }
}

func runningOnce(s *swarm.ServiceSpec) {
	s.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
}

func readAsSwarm(s *swarm.ServiceSpec) { delete(s.Labels, cluster.LabelCompatMode) }

func textsOf(all []shoalapi.PlanFinding, severities ...shoalapi.Severity) (texts []string) {
	for _, f := range shoalapi.FilterFindings(all, severities...) {
		texts = append(texts, f.Text)
	}
	return texts
}

func notesOf(all []shoalapi.PlanFinding) []string { return textsOf(all, shoalapi.SeverityNote) }

func warningsOf(all []shoalapi.PlanFinding) []string {
	return textsOf(all, shoalapi.SeverityWarning, shoalapi.SeverityQuestion, shoalapi.SeverityRefusal)
}

func lossesOf(all []shoalapi.PlanFinding) []shoalapi.PlanFinding {
	return slices.DeleteFunc(slices.Clone(all), func(f shoalapi.PlanFinding) bool { return !f.IsDestructive() })
}

// pass lets time go by. Each round has a new leader.
func (r stackRig) pass() {
	r.Helper()
	for quiet := 0; quiet < 2; quiet++ {
		before := r.Store.Index()
		r.Settle()
		r.lead()
		if r.Store.Index() != before {
			quiet = -1
		}
	}
}

// passAfter lets virtual time go by first.
func (r stackRig) passAfter(d time.Duration) {
	r.Helper()
	time.Sleep(d)
	r.pass()
}

// passWithoutScans lets a rollout give up on the nodes, which never answer a request for a scan here.
func (r stackRig) passWithoutScans() {
	r.Helper()
	r.passAfter(time.Minute)
}

// lead runs the rollouts for one term, without the planners.
func (r stackRig) lead() {
	term, cancel := context.WithTimeout(r.Context(), 6*time.Second)
	defer cancel()

	r.stacks.RunRollouts(term, r.Store, slog.New(slog.NewTextHandler(r.Output(), nil)))
}

func (r stackRig) submitAll(s shoalapi.Submission) *shoalapi.Submitted {
	r.Helper()
	out, err := r.stacks.SubmitStack(r.Context(), "s", s)
	if err != nil {
		r.Fatal(err)
	}

	r.pass()
	return out
}

func (r stackRig) submit(parts ...shoalapi.SubmittedService) *shoalapi.Submitted {
	r.Helper()
	return r.submitAll(stackOf(parts...))
}

func (r stackRig) end(task string, code int) {
	r.Helper()
	r.exit(task, code)
	r.pass()
}

func (r stackRig) rollBackStack() {
	r.Helper()
	if _, err := r.stacks.RollBackStack(r.Context(), "s", shoalapi.Rollback{}); err != nil {
		r.Fatal(err)
	}
	r.pass()
}

// wantHistory compares the revisions, as NUMBER=STATE, and returns the stack.
func (r stackRig) wantHistory(want string) *shoalapi.Stack {
	r.Helper()
	inspected, err := r.stacks.Stack(r.Context(), "s", false)
	if err != nil {
		r.Fatal(err)
	}

	var got []string
	for _, revision := range inspected.Revisions {
		got = append(got, fmt.Sprint(revision.Number, "=", revision.State))
	}
	if strings.Join(got, " ") != want {
		r.Fatalf("got the history %q, want %q\n%+v", got, want, inspected)
	}
	return inspected
}

func (r stackRig) wantRefusal(ctx context.Context, s shoalapi.Submission, want string) {
	r.Helper()
	before := r.Store.Index()
	if _, err := r.stacks.SubmitStack(ctx, "s", s); err == nil || !strings.Contains(err.Error(), want) {
		r.Errorf("got the error %v, want %q", err, want)
	}
	if r.Store.Index() != before {
		r.Errorf("the submission that was to fail with %q has written something", want)
	}
}

func TestSubmissionIsOneEntry(t *testing.T) {
	withStacks(t, func(r stackRig) {
		many := func(version int) (s shoalapi.Submission) {
			for i := range 200 {
				s.Services = append(s.Services, part(fmt.Sprint(i), version, withReplicas(0)))
			}
			return s
		}

		for i, entries := range []uint64{1, 1, 0} {
			before := r.Store.Index()
			out, err := r.stacks.SubmitStack(r.Context(), "s", many(min(i, 1)))
			if got := r.Store.Index() - before; err != nil || got != entries || out.IsUnchanged != (entries == 0) {
				r.Fatalf("submission %d took %d entries, want %d; error: %v", i, got, entries, err)
			}
		}
		r.wantHistory("1=superseded 2=live")
	})
}

func TestLargestStackTakesSeveralEntries(t *testing.T) {
	withStacks(t, func(r stackRig) {
		large := func(version, size int) (s shoalapi.Submission) {
			for i := range 30 {
				padding := withVariable("A=" + strings.Repeat("a", size))
				s.Services = append(s.Services, part(fmt.Sprint(i), version, withReplicas(0), padding))
			}

			config := swarm.ConfigSpec{Data: []byte(strings.Repeat(fmt.Sprint(version), shoalapi.MaxSubmittedData))}
			config.Name, config.Labels = "s_large", inStack("s")
			s.Configs = append(s.Configs, config)
			return s
		}

		r.submitAll(large(1, 32<<10))
		r.submitAll(large(2, 32<<10))
		r.wantHistory("1=superseded 2=live")
		r.wantRefusal(r.Context(), large(3, 34<<10), "a revision may have 1000 KB")
	})
}

func TestRefusedSubmissionChangesNothing(t *testing.T) {
	withStacks(t, func(r stackRig) {
		db := func(name, volume, variable string) shoalapi.Submission {
			return shoalapi.Submission{Services: stackOf(part(name, 1, mounting(volume), withVariable(variable))).Services}
		}
		r.submitAll(db("db", "s_bind-data", "PW=x"))

		stale, unknown := stackOf(part("db", 2)), stackOf(part("db", 2))
		stale.PlannedOn, unknown.Allow = new(0), []string{""}
		elsewhere := func(s *swarm.ServiceSpec) { s.Labels[cluster.LabelStack] = "t" }
		for want, s := range map[string]shoalapi.Submission{
			"port '8080' is already in use":      stackOf(part("a", 1, migrating, serving(1)), part("b", 1, serving(2))),
			"dependency cycle":                   stackOf(part("a", 1, dependingOn("b")), part("b", 1, dependingOn("a"))),
			"a name of its own":                  stackOf(part("a", 1), part("a", 2)),
			"com.docker.stack.namespace=s":       stackOf(part("a", 1, elsewhere)),
			"another deploy has made revision 1": stale,
			"cannot allow":                       unknown,
			"add --prune":                        db("pg", "s_bind-data", "PW=x"),
			"add --allow new-paths":              db("db", "s_bind-var.data", "PW=x"),
			"add --allow empty-values":           db("db", "s_bind-data", "PW="),
		} {
			r.wantRefusal(r.Context(), s, want)
		}

		allowed := db("db", "s_bind-data", "PW=")
		allowed.Allow = []string{shoalapi.AllowEmptyValues}
		r.submitAll(allowed)
		got := r.wantHistory("1=superseded 2=live").Revisions[1].Warnings
		if len(got) == 0 || got[0] != "s_db loses the value of PW" {
			r.Errorf("got the warnings %q, want the guard's", got)
		}
	})
}

func TestFenceCoversLaterStages(t *testing.T) {
	withStacks(t, func(r stackRig) {
		as := func(grant cluster.Grant) context.Context {
			return roles.WithPerson(r.Context(), roles.Person{Name: "anna", Grants: []cluster.Grant{grant}})
		}
		binding := func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/", Target: "/host"}}
		}

		outside := stackOf(part("web", 1, migrating), part("late", 1, binding, readingKey))
		outside.Secrets = keyOfStack("one")
		r.wantRefusal(as("operator:s"), outside, "service s_late needs an admin")
		r.wantRefusal(as("operator:t"), stackOf(), "may not change stack s")
		r.wantRefusal(as("viewer:s"), stackOf(), "may not change stack s")

		r.submitAll(outside)
		if _, err := r.control.RotateSecret(as("operator:s"), "s_key", []byte("two")); err == nil {
			r.Error("an operator has rotated the secret of a service that will be outside the fence")
		}

		r.end("s_web.pre-start.1", 1)
		for grant, mayKnow := range map[cluster.Grant]bool{"operator:s": true, "viewer:s": false, "operator:t": false} {
			stack, err := r.stacks.Stack(as(grant), "s", false)
			if err != nil || strings.Contains(fmt.Sprint(stack), "migrate") != mayKnow {
				r.Errorf("%s got %+v and the error %v; want the step's command: %t", grant, stack, err, mayKnow)
			}
		}
	})
}

func readingKey(s *swarm.ServiceSpec) {
	file := &swarm.SecretReferenceFileTarget{Name: "key", UID: "0", GID: "0", Mode: 0o444}
	s.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretName: "s_key", File: file}}
}

func keyOfStack(value string) []swarm.SecretSpec {
	return []swarm.SecretSpec{{Annotations: swarm.Annotations{Name: "s_key", Labels: inStack("s")}, Data: []byte(value)}}
}

func TestFailedRevisionsLeaveTheLiveOnes(t *testing.T) {
	withStacks(t, func(r stackRig) {
		for version := 1; version <= 14; version++ {
			r.submit(part("web", version, migrating))
			r.end("s_web.pre-start.1", min(version/4, 1))
		}

		r.rollBackStack()
		r.want("s_web.1=3")
		r.wantHistory("2=superseded 3=superseded " +
			"8=failed 9=failed 10=failed 11=failed 12=failed 13=failed 14=failed 15=live")
	})
}

func TestRollbackPastATaskWithoutANode(t *testing.T) {
	nowhere := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id==none"}}
	}

	for _, wasEverLive := range []bool{false, true} {
		withStacks(t, func(r stackRig) {
			want := "s_web.1=2"
			if wasEverLive {
				want = "s_web.1=1"
				r.submit(part("web", 1))
			}

			r.submit(part("web", 2), part("short", 1, nowhere))
			r.submit(part("web", 3), part("short", 1, nowhere))
			r.rollBackStack()
			r.want(want)
		})
	}
}

func TestRemovedStackLeavesNoRecord(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.submit(part("web", 1, migrating), part("worker", 1))
		if err := r.control.RemoveService(r.Context(), "s_web"); err != nil {
			r.Fatal(err)
		}
		r.pass()
		r.wantHistory("1=superseded")

		if err := r.control.RemoveConfig(r.Context(), "s.revision.1"); err != nil {
			r.Fatal(err)
		}
		r.pass()
		r.want("")
		if left, ok := store.Get[*cluster.Stack](r.Store.Snapshot(), "s"); ok {
			r.Errorf("got the record %+v, want none", left)
		}
	})
}
