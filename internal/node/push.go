package node

import (
	"fmt"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/lib/text"
)

// checkRoomForPush returns an error if the disk is down to its reserve.
func (n *localNode) checkRoomForPush() error {
	disk, err := n.measureDisk()
	if err != nil {
		return err
	}

	if reserve := n.budget.Headroom; disk.Free.Bytes < reserve {
		return errdefs.ErrResourceExhausted.WithMessage(fmt.Sprintf("the disk of the manager that takes this stack's "+
			"images is nearly full, and a push must leave %s free: ask an admin to make room", text.Size(reserve)))
	}
	return nil
}
