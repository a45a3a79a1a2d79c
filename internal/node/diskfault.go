package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/monitor/doctor"
	"shoal.dev/shoal/internal/node/manager"
	"shoal.dev/shoal/internal/node/rpc"
)

// diskPollInterval is how often a daemon that waits for its disk checks it.
const diskPollInterval = time.Second

// inspectDisk returns the state of the data root's disk. A simulated machine's has no fault, whatever the real one has.
func (n *localNode) inspectDisk() doctor.Disk {
	if n.reserve == nil {
		return doctor.Disk{}
	}

	disk, _ := doctor.DiskUsage(n.cfg.DataRoot) // empty after an error
	return disk
}

// isDiskError reports whether err is due to a fault that the disk still has.
func (n *localNode) isDiskError(err error) bool {
	isRefusedWrite := errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EROFS) || errors.Is(err, unix.EIO)
	return isRefusedWrite && n.inspectDisk().Fault != ""
}

// waitForDisk stands in for a daemon that its disk has kept from starting. It tells the API's clients and the alert
// receivers why. Once the disk works, it returns an error, so that the init system starts the daemon again.
func (n *localNode) waitForDisk(ctx context.Context, listeners []net.Listener, notifySocket string, cause error) error {
	fault := n.inspectDisk().Fault
	advice := fault.Advise()
	if fault.IsFull() { // the usual advice needs a daemon
		advice = "delete files on that disk"
	}
	message := fmt.Sprintf("shoald cannot start, because its node %s (%s): %s", fault.Describe(), cause, advice)
	n.log.Error(message)

	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	refuse := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { rpc.RespondUnavailable(w, message) })
	for _, l := range listeners {
		wg.Go(func() {
			if err := serveAPI(ctx, l, refuse, n.log); err != nil {
				n.log.Warn("cannot serve the API", "error", err)
			}
		})
	}
	wg.Go(func() {
		if err := n.reportFailedStart(ctx, fault, "shoald cannot start: "+advice); err != nil {
			n.log.Warn("cannot send an alert about the disk", "error", err)
		}
	})

	// Otherwise systemd would restart the daemon, which would send the alert again each time.
	if err := notifyReady(notifySocket); err != nil {
		n.log.Warn("cannot notify systemd that the daemon is waiting", "error", err)
	}

	for n.inspectDisk().Fault != "" {
		if wait.Sleep(ctx, diskPollInterval) != nil {
			return nil
		}
	}
	return errors.New("the disk works again: shoald exits, to be started again")
}

// reportFailedStart alerts the receivers until ctx is done, if this node can read who they are.
func (n *localNode) reportFailedStart(ctx context.Context, fault usage.DiskFault, why string) error {
	st, err := loadState(n.swarmDir())
	if err != nil {
		st, err = loadState(spareDir(n.swarmDir()))
	}
	if st == nil || st.Role != swarm.NodeRoleManager || st.isLocked() {
		return err
	}

	return manager.ReportFailedStart(ctx, n.managerConfig(n.swarmDir(), st, nil), n.cfg.ExecRoot, fault, why)
}
