package swarm

import (
	"context"
	"fmt"
	"os"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// failoverDelay is the shortest --recover-after, and a reboot takes longer than that.
	failoverDelay = 2 * time.Minute
	rebootTime    = failoverDelay + 40*time.Second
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

	for _, dir := range []string{h.disk, h.volumesDir()} {
		if err := os.RemoveAll(dir); err != nil {
			h.world.failf("%v", err)
		}
	}
}
