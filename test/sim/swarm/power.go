package swarm

import (
	"context"
	"fmt"
	"os"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// recoverAfter is the label shoal.recover-after of a volume that fails over. A reboot takes longer than that.
	recoverAfter = 30 * time.Second
	rebootTime   = recoverAfter + 40*time.Second
)

// InspectBoot implements httpapi.Power.
func (h *host) InspectBoot() shoalapi.Boot { return shoalapi.Boot{ID: fmt.Sprint(h.boots.Load())} }

// Reboot implements httpapi.Power.
func (h *host) Reboot(context.Context, string) error {
	time.AfterFunc(time.Second, func() {
		h.world.tracef("  %s reboots", h.name)
		h.world.downFor(rebootTime, true, h)
	})
	return nil
}

// destroy cuts the host's power and erases its disks. It starts again as a new machine.
func (h *host) destroy() {
	h.world.tracef("  %s is lost for good", h.name)
	h.crash(true)

	if err := unmountBelow(h.volumesDir()); err != nil {
		h.world.failf("%v", err)
	}
	for _, dir := range []string{h.disk, h.volumesDir()} {
		if err := os.RemoveAll(dir); err != nil {
			h.world.failf("%v", err)
		}
	}
}
