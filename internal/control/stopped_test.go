package control_test

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

func TestOneOffCommandOfAStoppedServiceHasItsCurrentTemplate(t *testing.T) {
	w := newUpgradedStacks(t)
	w.want(w.deploy(w.root, "shop_web", onContainer(`"Image":"app:1"`)), "")

	for _, image := range []string{"app:1", "app:2"} {
		s, _ := w.store.Snapshot().ServiceByName("shop_web")
		spec := cluster.CloneSpec(&s.Spec)
		spec.Mode.Replicated.Replicas, spec.TaskTemplate.ContainerSpec.Image = new(uint64(0)), image
		if image == "app:2" {
			hooks := cluster.FormatHooks([]cluster.Hook{{Command: []string{"migrate"}}})
			spec.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelPreStart: hooks}
		}
		w.want(errorOf(w.UpdateService(w.root, s.ID, s.Version.Index, *spec, control.UpdateOptions{})), "")
	}

	id, err := w.StartCommand(w.root, "shop_web", shoalapi.Command{})
	w.want(err, "")
	task, _ := store.Get[*cluster.Task](w.store.Snapshot(), id)
	s, _ := w.store.Snapshot().ServiceByName("shop_web")
	if got := task.Spec.ContainerSpec.Image; got != "app:2" || s.HookWait == nil {
		t.Errorf("got a task with %s and the hold %+v, want app:2 and a hold", got, s.HookWait)
	}
}
