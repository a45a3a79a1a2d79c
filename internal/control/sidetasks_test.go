package control_test

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

func TestAOneOffCommandWithoutANodeEnds(t *testing.T) {
	r := newReleases(t)
	r.deploy("web", 1)
	r.deploy("nowhere", 1, func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname==none"}}
	})

	start := func(name string) string {
		id, err := r.control.StartCommand(t.Context(), name, shoalapi.Command{})
		if err != nil {
			t.Fatal(err)
		}
		r.Settle()
		return id
	}
	placed, pending := start("web"), start("nowhere")

	_, _, again := r.Plan(service.Planner{})
	if task := plantest.Get[*cluster.Task](r.Swarm, pending); !task.WantsToRun() || again.IsZero() {
		t.Fatalf("at first got the desired state %s and no plan before %v", task.DesiredState, again)
	}

	r.Now = r.Store.Now().Add(time.Minute)
	r.Plan(service.Planner{})
	r.Settle()
	r.want("web.1=1 web.run=1")
	task, ok := store.Get[*cluster.Task](r.Store.Snapshot(), pending)
	if ok && !task.Ended() || r.task("web.run").ID != placed {
		t.Errorf("after a minute got the task %+v, want it ended or gone", task)
	}
}

func TestAStepBorrowsTheLoginWithinItsRegistry(t *testing.T) {
	r := newReleases(t)
	web := spec("web", 1)
	web.TaskTemplate.ContainerSpec.Image = "corp.test/web"
	steps := []cluster.Hook{{Image: "corp.test/migrate"}, {Image: "other.test/migrate"}}
	web.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelPreStart: cluster.FormatHooks(steps)}

	for i, password := range []string{"first", "second", ""} {
		login, _ := authconfig.Encode(registry.AuthConfig{Password: password})
		var err error
		if i == 0 {
			_, err = r.control.CreateService(t.Context(), web, control.UpdateOptions{EncodedAuth: login})
		} else {
			options := control.UpdateOptions{EncodedAuth: login}
			_, err = r.control.UpdateService(t.Context(), "web", r.service("web").Version.Index, web, options)
		}
		if err != nil {
			t.Fatal(err)
		}

		var got map[string]string
		if stored, ok := store.Get[*cluster.Credentials](r.Store.Snapshot(), r.service("web").ID); ok {
			got = stored.Auth
		}
		if (got["corp.test/migrate"] == login) != (password != "") || len(got) != min(2, len(password)) {
			t.Errorf("with the password %q got the logins %v, want it for corp.test alone", password, got)
		}
	}
}

func TestARotationDuringAHoldReleasesNoTemplate(t *testing.T) {
	r := newReleases(t)
	key := swarm.SecretSpec{Annotations: swarm.Annotations{Name: "key"}, Data: []byte("old")}
	id, err := r.control.CreateSecret(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}

	r.startWeb(func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{
			{SecretID: id, SecretName: "key", File: &swarm.SecretReferenceFileTarget{Name: "key"}},
		}
	})
	if _, err := r.control.RotateSecret(t.Context(), "key", []byte("new")); err != nil {
		t.Fatal(err)
	}
	wantValue := func(task, want string) {
		t.Helper()
		ref := r.task(task).Spec.ContainerSpec.Secrets[0]
		if got := plantest.Get[*cluster.SecretData](r.Swarm, ref.SecretID).Data; string(got) != want {
			t.Errorf("%s has the value %q, want %q", task, got, want)
		}
	}

	r.Settle()
	r.want("web.1=1 web.pre-start.1=2")
	wantValue("web.1", "old")

	r.exit("web.1", 1)
	r.want("web.1=1 web.pre-start.1=2")
	wantValue("web.1", "new")

	r.exit("web.pre-start.1", 0)
	r.want("web.1=2")
	wantValue("web.1", "new")
}

func TestAMoveWaitsForTheStepOnItsVolume(t *testing.T) {
	r := newReleases(t)
	r.startWeb(writingData)
	step := r.task("web.pre-start.1")
	target := map[string]string{"a": "b", "b": "a"}[step.NodeID]
	move, err := r.control.MoveVolume(t.Context(), cluster.VolumeRequest{Volume: "d1", Node: target})
	if err != nil {
		t.Fatal(err)
	}

	id := slices.Collect(store.List[*cluster.Volume](r.Store.Snapshot()))[0].ID
	finish := func(done cluster.MoveStep) {
		plantest.Change(r.Swarm, id, func(v *cluster.Volume) {
			v.Reports = map[string]cluster.VolumeReport{target: {Move: move, Done: done}}
		})
		r.Settle()
	}

	finish(cluster.StepCopying)
	r.want("web.pre-start.1=2")
	if m := plantest.Get[*cluster.Volume](r.Swarm, id).Moving; m == nil || m.Step != cluster.StepCopying {
		t.Fatalf("while the step runs got the move %+v, want it copying", m)
	}

	r.exit("web.pre-start.1", 0)
	finish(cluster.StepLast)
	r.want("web.1=2")
	if node := r.task("web.1").NodeID; node != target {
		t.Errorf("the task is on %s, want %s", node, target)
	}
}

func TestNoPlainTagIsTakenWithoutSharing(t *testing.T) {
	w := newImageSwarm(t)
	sw := *w.store.Snapshot().Swarm()
	sw.Level, sw.Spec.Labels = cluster.Level, map[string]string{cluster.LabelShareImages: "false"}
	w.put(store.PutBoth(&sw))

	w.build("node1id", "app:1", "plain", "amd64")
	own := w.build("node1id", "swarm.alt/app:1", "own", "amd64")
	w.want(w.deploy(w.root, "shop_plain", withImage("app:1")), "")
	w.want(w.deploy(w.root, "shop_own", withImage("swarm.alt/app:1")), "")
	w.wantTag("app:1", "")
	w.wantTag("swarm.alt/app:1", own)
}

func TestARollbackSaysThatAPlainTagStaysRebuilt(t *testing.T) {
	w := newImageSwarm(t)
	for i, content := range []string{"first", "first", "second"} {
		w.build("node1id", "app:1", content, "amd64")
		w.want(w.deploy(w.root, "shop_web", withImage("app:1")), "")
		if i == 0 {
			continue
		}

		svc, _ := w.store.Snapshot().ServiceByName("shop_web")
		options := control.UpdateOptions{Rollback: "previous"}
		resp, err := w.UpdateService(w.root, svc.ID, svc.Version.Index, svc.Spec, options)
		w.want(err, "")
		if got := len(resp.Warnings) > 0; got != (content == "second") {
			t.Errorf("after the %s build got the warnings %q", content, resp.Warnings)
		}
	}
}
