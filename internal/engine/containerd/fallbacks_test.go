package containerd

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

func TestFallbacksAreGroupedAndBounded(t *testing.T) {
	var all []*ledger.Container
	add := func(name, reason string, status container.ContainerState) {
		all = append(all, &ledger.Container{Name: name, State: ledger.State{Status: status, RuncReason: reason}})
	}

	add("web", "tmpfs", container.StateRunning)
	add("db", "tmpfs", container.StatePaused)
	add("ended", "tmpfs", container.StateExited)
	add("plain", "", container.StateRunning)
	if got, want := listFallbacks(all), []string{"db, web: tmpfs"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}

	for i := range maxReasons + 2 {
		add("job", fmt.Sprint("with crun, error ", i), container.StateRunning)
	}
	if got, want := listFallbacks(all)[maxReasons:], []string{"3 containers: other reasons"}; !slices.Equal(got, want) {
		t.Errorf("the list ends with %q, want %q", got, want)
	}
}

func TestFallbackRecordsItsReason(t *testing.T) {
	fx := crunFixture(t)
	for want, settings := range map[string]*container.HostConfig{
		"an annotation requires runc": {Runtime: "crun", Annotations: map[string]string{"a": "b"}},
		"it lies in the mount at /a":  {Runtime: "crun", Binds: []string{t.TempDir() + ":/a", t.TempDir() + ":/a/b"}},
	} {
		id := fx.startScript(t, engine.Spec{HostConfig: settings}, "sleep 1000")
		if got := must(fx.engine.ledger.Find(id)).State.RuncReason; !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}

	if got := fx.engine.Fallbacks(); len(got.Reasons) < 2 || !strings.HasPrefix(got.LastError, "with crun, ") {
		t.Errorf("got %+v, want both reasons and crun's error", got)
	}
}
