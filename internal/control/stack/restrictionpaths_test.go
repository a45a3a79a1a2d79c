package stack_test

import (
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/disaster"
	"shoal.dev/shoal/internal/control/drill"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/tagcheck"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/lib/verdict"
)

// specPaths has the columns of the table of restrictions: each way in which Shoal writes or derives a spec. Each gives
// s_web the restriction, which must still hold at its end.
var specPaths = []struct {
	name    string
	run     func(stackRig, restriction)
	exempts func(restriction) bool
}{
	{"later stage", stackRig.restrictBeforeAStage, nil},
	{"automatic rollback past a command", stackRig.restrictDuringAFailingRevision, nil},
	{"automatic rollback", stackRig.restrictInAFailingRevision, isRemoval},
	{"failure_action", stackRig.restrictInAFailingUpdate, isRemoval},
	{"failed hook", stackRig.restrictWithAFailingHook, isRemovalOrNotYetInForce},
	{"failed canary", stackRig.restrictWithAFailingCanary, isRemovalOrNotYetInForce},
	{"stack rollback", stackRig.restrictAndRollBack, isRemoval},
	{"stack rollback past a command", stackRig.restrictByHandAndRollBack, nil},
	{"env set", stackRig.restrictAndChangeAVariable, nil},
	{"Git", stackRig.restrictAndPushAnOlderFile, isRemoval},
	{"tag", stackRig.restrictAndPushATag, nil},
	{"rotation", stackRig.restrictAndRotate, nil},
	{"preview", stackRig.restrictAndPreview, nil},
	{"preview of an older file", stackRig.restrictAndPreviewAnOlderFile, isRemoval},
	{"rehearsal", stackRig.restrictAndRehearse, nil},
	{"restore", func(r stackRig, x restriction) { r.restrictAndRestore(x, &cluster.Restore{}) }, nil},
	{"drill", stackRig.restrictAndDrill, nil},
}

func isRemoval(x restriction) bool { return x.isRemoval }

// A new egress list comes with new replicas, and those never start if a hook or a canary fails.
func isRemovalOrNotYetInForce(x restriction) bool {
	return x.isRemoval || x.name == cluster.LabelEgress
}

// web returns s_web with the route or the port that the restriction is about, still open.
func (x restriction) web(version int, options ...specOption) shoalapi.SubmittedService {
	open := serving(80)
	if x.scope == ofRoute {
		open = func(s *swarm.ServiceSpec) {
			s.Labels["traefik.enable"] = "true"
			s.Labels["traefik.http.routers.r.rule"] = "Host(`shop.test`)"
			s.Labels["traefik.http.services.s.loadbalancer.server.port"] = "80"
		}
	}
	return part("web", version, append([]specOption{open}, options...)...)
}

func (r stackRig) restrictBeforeAStage(x restriction) {
	r.submit(x.web(1))
	r.submit(x.web(2, migrating))
	r.updateByHand("s_web", x.apply)
	r.pass()
	r.end("s_web.pre-start.1", 0)
}

func (r stackRig) restrictDuringAFailingRevision(x restriction) {
	r.submit(x.web(1), part("api", 1))
	r.submit(x.web(2), part("api", 2, stalling))
	r.updateByHand("s_web", x.apply)
	r.pass()
	r.failTask("s_api", swarm.TaskStateStarting, cluster.FindingNoProgram)
	r.want("s_api.1=1 s_web.1=1")
}

func (r stackRig) restrictInAFailingRevision(x restriction) {
	r.submit(x.web(1))
	r.submit(x.web(2, x.apply, stalling))
	r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingNoProgram)
	r.want("s_web.1=1")
}

// updateWithoutRollout leaves an update to the planners, so that no rollout can repair what they write.
func (r stackRig) updateWithoutRollout(x restriction, options ...specOption) {
	r.submit(x.web(1))
	r.updateByHand("s_web", func(s *swarm.ServiceSpec) { *s = x.web(2, append(options, x.apply, goingBack)...).Spec })
	r.Settle()
}

func (r stackRig) restrictInAFailingUpdate(x restriction) {
	r.updateWithoutRollout(x, stalling)
	r.failTask("s_web", swarm.TaskStateStarting, cluster.FindingNoProgram)
	r.want("s_web.1=1")
}

func (r stackRig) restrictWithAFailingHook(x restriction) {
	r.updateWithoutRollout(x, migrating)
	r.exit("s_web.pre-start.1", 1)
	r.wantTag("s_web", "v:1")
}

func (r stackRig) restrictWithAFailingCanary(x restriction) {
	r.updateWithoutRollout(x, tried)
	r.Standings[r.service("s_web").Canary.StartedAt] = verdict.Standing{Failure: "they are slow"}
	r.Settle()
	r.wantTag("s_web", "v:1")
}

// restrictAndProtect prepares a request for a wider spec, which is then refused or gets the restriction. The protection
// is for those that are no locks.
func (r stackRig) restrictAndProtect(x restriction) {
	r.submit(x.web(1))
	r.submit(x.web(2, x.apply))
	r.turnProtectionOn()
}

func (r stackRig) passUnlessRefused(err error) {
	r.Helper()
	if err != nil && !strings.Contains(err.Error(), "If you mean it") {
		r.Errorf("got %v, want a refusal that says how to go on", err)
	}
	r.pass()
}

func (r stackRig) restrictAndRollBack(x restriction) {
	r.restrictAndProtect(x)
	r.passUnlessRefused(errorOf(r.stacks.RollBackStack(r.Context(), "s", shoalapi.Rollback{})))
}

func (r stackRig) restrictAndPushAnOlderFile(x restriction) {
	r.restrictAndProtect(x)
	unfenced := roles.WithPerson(r.Context(), roles.Admin("git:s@1a2b3c4", "git"))
	r.passUnlessRefused(errorOf(r.stacks.SubmitStack(unfenced, "s", stackOf(x.web(3)))))
}

// restrictByHand gives s_web a restriction that its revision lacks.
func (r stackRig) restrictByHand(x restriction, deployed shoalapi.Submission) {
	r.submitAll(deployed)
	r.updateByHand("s_web", x.apply)
	r.pass()
}

func (r stackRig) restrictByHandAndRollBack(x restriction) {
	r.submit(x.web(1))
	r.restrictByHand(x, stackOf(x.web(2)))
	r.rollBackStack()
	r.want("s_web.1=1")
}

func (r stackRig) restrictAndChangeAVariable(x restriction) {
	r.restrictByHand(x, stackOf(x.web(1)))
	r.changeVariable(x.web(2))
	r.want("s_web.1=2")
}

func (r stackRig) restrictAndPushATag(x restriction) {
	r.restrictByHand(x, stackOf(x.web(1, labeled(cluster.LabelImageCheck, "1h"))))

	found := tagcheck.Finding{Service: r.service("s_web"), Digest: "sha256:" + strings.Repeat("2", 64)}
	if err := r.stacks.FollowTags(r.Context(), []tagcheck.Finding{found}); err != nil {
		r.Fatal(err)
	}
	r.pass()
	r.want("s_web.1=1@" + found.Digest)
}

func (r stackRig) restrictAndRotate(x restriction) {
	deployed := stackOf(x.web(1, readingKey))
	deployed.Secrets = keyOfStack("old")
	r.restrictByHand(x, deployed)

	if _, err := r.control.RotateSecret(r.Context(), "s_key", []byte("new")); err != nil {
		r.Fatal(err)
	}
	r.pass()
}

// restrictAndRestore returns the first task of the restored service.
func (r stackRig) restrictAndRestore(x restriction, restore *cluster.Restore) *cluster.Task {
	r.restrictByHand(x, stackOf(x.web(1)))
	if err := disaster.Rewrite(r.Context(), r.Store, restore, cluster.BackupAccess{}); err != nil {
		r.Fatal(err)
	}

	r.Settle()
	return r.Tasks(r.service("s_web").ID)[0]
}

func (r stackRig) restrictAndDrill(x restriction) {
	restore := &cluster.Restore{}
	restore.Drill = true

	task := drill.Confine(r.restrictAndRestore(x, restore))
	if got := (&swarm.ServiceSpec{Annotations: task.Annotations, TaskTemplate: task.Spec}); !x.holds(got) {
		r.Errorf("got a task with the labels %v, want the restriction", task.Labels)
	}
}

func (r stackRig) restrictAndPreview(x restriction) {
	r.wantNoMoreOpen(x, r.restrictAndOpenPreview(x), x.web(2, x.apply))
}

func (r stackRig) restrictAndPreviewAnOlderFile(x restriction) {
	r.wantNoMoreOpen(x, r.restrictAndOpenPreview(x), x.web(2))
}

// restrictAndRehearse skips the copy of the data, which needs real nodes.
func (r stackRig) restrictAndRehearse(x restriction) {
	p := cluster.ShallowCopy(r.restrictAndOpenPreview(x))
	p.Domain = "" // a rehearsal is a preview without host names
	r.write(store.PutSpec(p))
	r.wantNoMoreOpen(x, p, x.web(2))
}

func (r stackRig) restrictAndOpenPreview(x restriction) *cluster.Preview {
	r.restrictByHand(x, stackOf(x.web(1)))
	if err := r.stacks.SetPreviewRules(r.Context(), "s", previewRules); err != nil {
		r.Fatal(err)
	}
	if _, err := r.stacks.OpenPreview(r.Context(), shoalapi.PreviewRequest{Parent: "s", Name: "a"}); err != nil {
		r.Fatal(err)
	}
	return r.Store.Snapshot().Preview("s--a")
}

// wantNoMoreOpen deploys a service that was written for production to a preview, and checks what the swarm makes of it.
func (r stackRig) wantNoMoreOpen(x restriction, p *cluster.Preview, web shoalapi.SubmittedService) {
	web.Spec.Name, web.Spec.Labels[cluster.LabelStack] = p.ID+"_web", p.ID
	if _, err := r.stacks.SubmitStack(r.Context(), p.ID, stackOf(web)); err != nil {
		r.Fatal(err)
	}
	r.pass()

	got := &r.service(web.Spec.Name).Spec
	isReachable := len(cluster.PortsOf(got)) > 0
	for _, e := range routes.Build(r.Store.Snapshot()) {
		hasLogin := e.Route.Preview.CookieKey != "" || e.Route.Access.SignIn
		isReachable = isReachable || (e.Service == got.Name && !e.Route.Blocked && !hasLogin)
	}

	// A preview turns ports into routes, and renames middlewares.
	holds := map[restrictionScope]bool{ofPort: !isReachable, ofRoute: !isReachable || x.holds(got), ofTasks: x.holds(got)}
	if !holds[x.scope] {
		r.Errorf("got the labels %v and the ports %v in the preview, want the restriction", got.Labels, cluster.PortsOf(got))
	}
}
