package operation_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// A step that read the stack's revision or listed its routes would make a large stack's operation quadratic.
func TestPlanningGrowsWithTheServices(t *testing.T) {
	const few, many, allowedRatio = 10, 100, 15
	for _, kind := range []cluster.OperationAction{cluster.OperationRemove, cluster.OperationStop} {
		if ratio := countAllocations(t, kind, many) / countAllocations(t, kind, few); ratio > allowedRatio {
			t.Errorf("a %s of %d services allocates %.0f times as much as one of %d, want at most %d",
				kind, many, ratio, few, allowedRatio)
		}
	}
}

func countAllocations(t *testing.T, kind cluster.OperationAction, services int) (count float64) {
	var names []string
	for i := range services {
		names = append(names, fmt.Sprint("s", i, " replicas=0"))
	}

	synctest.Test(t, func(t *testing.T) {
		s := newScene(t)
		if err := s.deploy(t.Context(), strings.Join(names, ", ")); err != nil {
			t.Fatal(err)
		}

		count = testing.AllocsPerRun(1, func() {
			request := shoalapi.OperationRequest{Kind: kind, OnlyPlans: true}
			if _, err := s.stacks.Operate(t.Context(), "s", request); err != nil {
				t.Fatal(err)
			}
		})
	})
	return count
}
