package containerd

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

func TestMalformedSettings(t *testing.T) {
	fx := sharedFixture(t)
	cfg := &container.Config{Image: "busybox:test", Cmd: []string{"true"}}
	fx.create(t, engine.Spec{Name: "hen", Config: cfg, HostConfig: &container.HostConfig{NetworkMode: "container:egg"}})
	fx.create(t, engine.Spec{Name: "egg", Config: cfg, HostConfig: &container.HostConfig{NetworkMode: "container:hen"}})

	for want, h := range map[string]container.HostConfig{
		"leads back to itself": {NetworkMode: "bridge", Links: []string{"hen:h"}},
		"invalid size":         logConfig("fluentd", "fluentd-buffer-limit=nonsense"),
		"Ulimits":              {Resources: container.Resources{Ulimits: []*container.Ulimit{nil}}},
		"BlkioDeviceReadBps":   {Resources: container.Resources{BlkioDeviceReadBps: []*blkiodev.ThrottleDevice{nil}}},
	} {
		_, _, err := fx.engine.Create(t.Context(), engine.Spec{Config: cfg, HostConfig: &h})
		if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v; want %q", err, want)
		}
	}
}

func TestTaskWithMalformedLogTuning(t *testing.T) {
	fx := sharedFixture(t)
	cfg := &container.Config{
		Image:  "busybox:test",
		Cmd:    []string{"true"},
		Labels: map[string]string{"com.docker.swarm.task.id": "t"},
	}
	h := logConfig("fluentd", "fluentd-max-retries=-1")
	fx.create(t, engine.Spec{Config: cfg, HostConfig: &h}) // fails the test if it is refused
}
