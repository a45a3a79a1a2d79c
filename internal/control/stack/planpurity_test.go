package stack

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

func TestPlanningTwiceGivesTheSamePlanFromUnchangedInput(t *testing.T) {
	newService := func(name, image string) (s shoalapi.SubmittedService) {
		s.Spec.Name = name
		s.Spec.Labels = map[string]string{cluster.LabelStack: "s", cluster.LabelCompatMode: "compose"}
		data := mount.Mount{Type: mount.TypeVolume, Source: name + "_data", Target: "/data"}
		s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: image, Mounts: []mount.Mount{data}}
		return s
	}
	describe := func(values ...any) string {
		encoded, err := json.Marshal(values)
		if err != nil {
			t.Fatal(err)
		}
		return string(encoded)
	}

	ctl, _ := controltest.New(t, struct{ control.Registries }{})
	submit := func(services ...shoalapi.SubmittedService) *submission {
		sub := newSubmission(t.Context(), "s", shoalapi.Submission{Services: services})
		sub.out.ID = cluster.NewID()
		return sub
	}

	err := New(ctl).inOneGroup(t.Context(), func(ctx context.Context, d draft) error {
		_, err := d.submit(ctx, submit(newService("s_db", "v:1"), newService("s_old", "v:1")))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	// This one changes a service, adds one, and leaves one over.
	sub := submit(newService("s_db", "v:2"), newService("s_new", "v:1"))
	describeInput := func() string { return fmt.Sprintf("%+v", *sub) + describe(sub.Submission) }

	var plans []string
	given := describeInput()
	err = New(ctl).inOneGroup(t.Context(), func(ctx context.Context, d draft) error {
		for range 2 {
			p, err := planDeploy(ctx, sub, d.State(), draft{d.Scratch()})
			if err != nil {
				return err
			}
			plans = append(plans, describe(p.completed.out, p.revision, p.rollout.Changes, p.rollout.Unchanged))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	if got := describeInput(); got != given {
		t.Errorf("got the submission\n%s\nwant it unchanged:\n%s", got, given)
	}
	if plans[0] != plans[1] {
		t.Errorf("got the second plan\n%s\nwant the first\n%s", plans[1], plans[0])
	}
}
