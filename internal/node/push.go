package node

import (
	"fmt"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/doctor"
)

// checkRoomForPush returns an error if the disk is down to its reserve.
func (n *localNode) checkRoomForPush() error {
	disk, err := doctor.DiskUsage(n.cfg.DataRoot)
	if err != nil {
		return err
	}

	if reserve := engine.DiskReserve(int64(disk.Size)); int64(disk.Free) < reserve {
		return errdefs.ErrResourceExhausted.WithMessage(fmt.Sprintf("the disk of the manager that takes this stack's "+
			"images is nearly full, and a push must leave %s free: ask an admin to make room", text.Size(reserve)))
	}
	return nil
}
