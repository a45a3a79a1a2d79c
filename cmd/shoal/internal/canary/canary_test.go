package canary

import (
	"strings"
	"testing"

	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/progress"
)

func TestAPromotionBetweenTwoPollsIsShown(t *testing.T) {
	var out strings.Builder
	f := follower{printer: progress.New(streams.NewOut(&out), streams.NewOut(&out))}
	f.row = f.printer.StartQuietly("web")
	defer f.row.End("")

	s := &swarm.Service{UpdateStatus: &swarm.UpdateStatus{
		State:   swarm.UpdateStateCompleted,
		Message: "update completed: promoted by hand",
	}}
	if done, err := f.show(s); !done || err != nil || !strings.Contains(out.String(), "promoted by hand\n") {
		t.Errorf("got %v, %v and the output %q, want the end and the promotion", done, err, out.String())
	}
}
