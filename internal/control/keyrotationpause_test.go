package control_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestKeyRotationPausesAndNamesTheWaysBackIn(t *testing.T) {
	c, s := newRobbedSwarm(t)
	addService := func(name string, labels map[string]string, capabilities ...string) {
		service := &cluster.Service{}
		service.ID, service.Spec.Name, service.Spec.Labels = name, name, labels
		service.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "app:1", CapabilityAdd: capabilities}
		writeChanges(t, s, store.Create(service))
	}

	addService("single", map[string]string{cluster.LabelImageCheck: "5m"})
	addService("blog_web", map[string]string{cluster.LabelImageCheck: "5m", cluster.LabelStack: "blog"})
	addService("nightly", map[string]string{cluster.LabelSchedule: "@daily"})
	addService("vpn", nil, "CAP_SYS_ADMIN")
	addService("kept", map[string]string{
		cluster.LabelCompatMode: "compose",
	})

	follow := &cluster.Follow{ID: "shop", Owner: cluster.FollowOwner{Name: "root"}}
	follow.Spec = cluster.FollowSpec{URL: "https://git.test/shop.git", Ref: "main", Unfenced: true}
	writeChanges(t, s, store.Create(follow), store.Create(&cluster.Stack{ID: "blog"}))

	wantTexts := func(got any, wants ...string) {
		t.Helper()
		for _, want := range wants {
			if !strings.Contains(fmt.Sprint(got), want) {
				t.Errorf("got %v, want %q in it", got, want)
			}
		}
	}

	const source = "stack shop from https://git.test/shop.git#main with --unfenced (set up by root)"
	plan, _ := c.KeyRotation(t.Context())
	wantTexts(plan.Pauses, source, "image updates of blog and single")

	if err := replaceKeys(t, c, nil, nil); err != nil {
		t.Fatal(err)
	}

	result, _ := c.KeyRotation(t.Context())
	wantTexts(result.ManualSteps, source, "[] shoal stack sync shop", "updates [blog] shoal deploy",
		"updates [single] shoal service update --force", "keep running [nightly]", "new keys [vpn]",
		"files in them [kept] shoal service update --force")

	follow, _ = store.Get[*cluster.Follow](s.Snapshot(), "shop")
	stack, _ := store.Get[*cluster.Stack](s.Snapshot(), "blog")
	single, _ := store.Get[*cluster.Service](s.Snapshot(), "single")
	if !follow.IsPaused || !stack.PausesImageUpdates || !single.TagStatus().IsPaused {
		t.Errorf("got %+v, %+v and %+v, want all three paused", follow, stack, single.TagStatus())
	}
}
