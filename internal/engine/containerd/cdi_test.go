package containerd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// TestDeviceRequests injects CDI devices, with /dev/full standing in for a GPU.
func TestDeviceRequests(t *testing.T) {
	fx := sharedFixture(t)
	dir := t.TempDir()
	device := func(name string) string {
		return `{"name": "` + name + `", "containerEdits": {"deviceNodes": [{"path": "/dev/gpu-` + name +
			`", "hostPath": "/dev/full"}], ` +
			`"env": ["GPU_` + name + `=yes"]}}`
	}

	spec := `{"cdiVersion": "0.6.0", "kind": "nvidia.com/gpu", "devices": [` + device("0") + "," + device("1") + "," +
		device("all") + `]}`
	if err := os.WriteFile(filepath.Join(dir, "nvidia.json"), []byte(spec), 0o644); err != nil {
		t.Fatal(err)
	}

	saved := fx.engine.cfg.CDISpecDirs
	fx.engine.cfg.CDISpecDirs = []string{dir}
	t.Cleanup(func() { fx.engine.cfg.CDISpecDirs = saved })
	gpu := [][]string{{"gpu"}}
	cmd := []string{"sh", "-c",
		"ls /dev | grep gpu | tr '\\n' ' '; env | grep -c GPU_; for d in /dev/gpu-*; do head -c 1 $d | wc -c; done"}
	for name, test := range map[string]struct {
		request container.DeviceRequest
		want    string // the container's output
		refused string
	}{
		"by name": {
			request: container.DeviceRequest{Driver: "cdi", DeviceIDs: []string{"nvidia.com/gpu=1"}},
			want:    "gpu-1 1\n1\n",
		},
		"all GPUs": {request: container.DeviceRequest{Count: -1, Capabilities: gpu}, want: "gpu-all 1\n1\n"},
		"two GPUs": {request: container.DeviceRequest{Count: 2, Capabilities: gpu}, want: "gpu-0 gpu-1 2\n1\n1\n"},
		"a GPU": {
			request: container.DeviceRequest{DeviceIDs: []string{"0"}, Capabilities: gpu},
			want:    "gpu-0 1\n1\n",
		},
		"one not there": {
			request: container.DeviceRequest{Driver: "cdi", DeviceIDs: []string{"nvidia.com/gpu=7"}},
			refused: "CDI device injection failed: unresolvable CDI devices nvidia.com/gpu=7",
		},
		"another driver": {
			request: container.DeviceRequest{Driver: "fish", Count: 1, Capabilities: gpu},
			refused: `could not select device driver "fish" with capabilities: [[gpu]]`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := engine.Spec{
				Config: &container.Config{Cmd: cmd},
				HostConfig: &container.HostConfig{
					Resources: container.Resources{DeviceRequests: []container.DeviceRequest{test.request}},
				},
			}
			if test.refused == "" {
				if _, got := fx.runToExit(t, s); got != test.want {
					t.Errorf("%q; want %q", got, test.want)
				}

				return
			}

			err := fx.engine.Start(t.Context(), fx.create(t, s))
			if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), test.refused) {
				t.Errorf("%v; want %q", err, test.refused)
			}
		})
	}

	fx.engine.cfg.CDISpecDirs = []string{t.TempDir()}
	id := fx.create(t, engine.Spec{
		Config: &container.Config{Cmd: cmd},
		HostConfig: &container.HostConfig{Resources: container.Resources{DeviceRequests: []container.DeviceRequest{{
			Count:        -1,
			Capabilities: gpu,
		}}}},
	})

	if err := fx.engine.Start(t.Context(), id); err == nil || err.Error() != `could not select device driver "" with capabilities: [[gpu]]` {
		t.Errorf("no GPUs: %v", err)
	}

	_, _, err := fx.engine.Create(t.Context(), engine.Spec{
		Config: &container.Config{Image: "busybox:test"},
		HostConfig: &container.HostConfig{Resources: container.Resources{
			DeviceRequests: []container.DeviceRequest{{Driver: "cdi", DeviceIDs: []string{"gpu0"}}}}},
	})
	if !errdefs.IsInvalidArgument(err) {
		t.Errorf("invalid name: %v", err)
	}
}
