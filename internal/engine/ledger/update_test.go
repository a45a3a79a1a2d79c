package ledger

import (
	"reflect"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"
)

func TestUpdateDeviceAndRealtimeLimits(t *testing.T) {
	limits := container.Resources{
		BlkioDeviceReadBps: []*blkiodev.ThrottleDevice{{Path: "/dev/sda", Rate: 1}},
		CPURealtimePeriod:  2,
		CPURealtimeRuntime: 1,
	}
	c := &Container{HostConfig: &container.HostConfig{}}

	// Set while stopped, then repeated and left out while running.
	for _, r := range []container.Resources{limits, limits, {}} {
		var err error
		c, err = ApplyUpdate(c, container.UpdateConfig{Resources: r})
		if err != nil || !reflect.DeepEqual(c.HostConfig.Resources, limits) {
			t.Fatalf("%+v, %v", c, err)
		}

		c.State.Status = container.StateRunning
	}

	none := container.UpdateConfig{Resources: container.Resources{BlkioDeviceReadBps: []*blkiodev.ThrottleDevice{}}}
	_, err := ApplyUpdate(c, none)
	if !errdefs.IsConflict(err) || !strings.Contains(err.Error(), "BlkioDeviceReadBps") {
		t.Errorf("clearing while running: %v", err)
	}

	c.State.Status = container.StateExited
	if got, err := ApplyUpdate(c, none); err != nil || len(got.HostConfig.BlkioDeviceReadBps) > 0 {
		t.Errorf("clearing while stopped: %+v, %v", got, err)
	}
}
