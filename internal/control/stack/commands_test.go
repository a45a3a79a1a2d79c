package stack_test

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestARestoreNamesACommandThatMayHaveMigratedItsData(t *testing.T) {
	for version, wantsNote := range map[int]bool{1: false, 2: true} {
		withStacks(t, func(r stackRig) {
			r.submit(pinnedPart("web", 1, writingTo("s_data", "24h")))
			r.awaitLive()

			image := cluster.ImageOf(new(pinnedPart("web", version).Spec))
			command := shoalapi.Command{Image: image, Args: []string{"migrate"}}
			if _, err := r.control.StartCommand(r.asOperator(), "s_web", command); err != nil {
				t.Fatal(err)
			}
			r.passAfter(time.Second)

			r.submit(pinnedPart("web", 2, writingTo("s_data", "24h")))
			r.awaitLive()
			r.wantNote(shoalapi.StackRestore{}, "a one-off command has run other code", wantsNote)
		})
	}
}

func TestARevisionForACommandIsNoStepOfARollback(t *testing.T) {
	withStacks(t, func(r stackRig) {
		for version := 1; version <= 2; version++ {
			r.submitAll(shoalapi.Submission{Services: stackOf(part("web", version)).Services})
			r.awaitLive()

			tool := part("tool", version)
			tool.Spec.Mode.Replicated.Replicas = new(uint64(0))
			r.submitAll(shoalapi.Submission{Services: stackOf(tool).Services, IsForCommand: true})
			r.awaitLive()
		}

		r.rollBackStack()
		r.want("s_web.1=1")
	})
}
