//go:build !race

package stack_test

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestATaskOnALostNodeKeepsNoImageOfAPreview(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPreviewSwarm(t)
		go w.RunPreviews(t.Context(), w.store, slog.New(slog.DiscardHandler))

		lost := swarm.Node{ID: "lost", Status: swarm.NodeStatus{State: swarm.NodeStateDown}}
		w.put(store.Create(&cluster.Node{Node: lost}))

		name, ids := cluster.StackImageName("shop--a", "web"), map[string]string{}
		for _, stack := range []string{"shop--a", "shop"} {
			ids[stack] = digest.FromString(stack).String()
			w.put(store.Create(&cluster.Image{ID: ids[stack], Names: []string{name}}))

			task := &cluster.Task{Task: swarm.Task{ID: stack, NodeID: lost.ID}, ServiceName: stack + "_web"}
			task.Labels, task.Status.State = map[string]string{cluster.LabelStack: stack}, swarm.TaskStateRunning
			task.Spec.ContainerSpec = &swarm.ContainerSpec{Image: name + "@" + ids[stack]}
			w.put(store.Create(task))
		}

		time.Sleep(previewRules.TTL + time.Minute)
		for stack, id := range ids {
			if _, isKept := store.Get[*cluster.Image](w.Replica(), id); isKept != (stack == "shop") {
				t.Errorf("the image that a task of %s has is kept: %t", stack, isKept)
			}
		}
	})
}
