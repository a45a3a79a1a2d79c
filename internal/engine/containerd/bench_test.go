package containerd

import (
	"testing"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// BenchmarkContainer creates, starts, kills and removes a container. To include the cost of shims and runc, run it in
// its own cgroup and read that cgroup's CPU time.
func BenchmarkContainer(b *testing.B) {
	fx := sharedFixture(b)
	spec := engine.Spec{Config: &container.Config{Image: "busybox:test", Cmd: []string{"sleep", "1000"}},
		HostConfig: &container.HostConfig{NetworkMode: "none"}}
	for b.Loop() {
		id, _, err := fx.engine.Create(b.Context(), spec)
		if err != nil {
			b.Fatal(err)
		}

		if err := fx.engine.Start(b.Context(), id); err != nil {
			b.Fatal(err)
		}

		if err := fx.engine.Remove(b.Context(), id, true); err != nil {
			b.Fatal(err)
		}
	}
}
