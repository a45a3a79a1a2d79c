package stack_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestAFailureNamesWhoElseMayHaveChangedTheFiles(t *testing.T) {
	for name, c := range map[string]struct {
		isReader bool
		changed  []string
		want     string
	}{
		"a shared volume":        {false, []string{"s_media"}, "[s_worker]"},
		"its own volume as well": {false, []string{"s_media", "s_db"}, "[]"},
		"a mere reader":          {true, []string{"s_media"}, "[]"},
	} {
		withStallingTasks(t, name, func(r stackRig) {
			media, db := writingTo("s_media", ""), writingTo("s_db", "")
			worker := pinnedPart("worker", 1, media, func(s *swarm.ServiceSpec) {
				s.TaskTemplate.ContainerSpec.Mounts[0].ReadOnly = c.isReader
			})

			plan := fmt.Sprint(r.planShowing(shoalapi.ShowAlways, pinnedPart("web", 1, media, db), worker).Limitations)
			if strings.Contains(plan, "Any service's writes to s_media") == c.isReader {
				r.Errorf("got the limitations %s, want them to name s_media only if both services write to it", plan)
			}
			r.awaitLive()

			r.submit(pinnedPart("web", 2, media, db, stalling), worker)
			r.answerForAll()
			r.crashWith("s_web", cluster.Writes{Volumes: c.changed})
			r.passWithoutScans()

			o := r.wantFailure("1=superseded 2=failed", "the cause")
			if fmt.Sprint(o.Stayed) != "[s_web]" || fmt.Sprint(o.OtherWriters) != c.want {
				r.Errorf("got %v and the other writers %v, want s_web to stay, and %s", o.Stayed, o.OtherWriters, c.want)
			}
		})
	}
}
