package node

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/node/rpc"
)

// cloneMemory is how long a node reports a clone after its last attempt to connect.
const cloneMemory = 2 * time.Minute

// bootState is what a daemon knows of its machine's present start.
type bootState struct {
	mu      sync.Mutex
	id      string
	clone   netip.Addr
	cloneAt time.Time
}

// describeBoot returns the machine's boot. Its ID is kept in the exec root, which no reboot and no copy of the disk
// has. It is empty on a simulated machine, and while that cannot be written.
func (n *localNode) describeBoot() cluster.NodeBoot {
	b := &n.boot
	b.mu.Lock()
	defer b.mu.Unlock()

	if path := filepath.Join(n.cfg.ExecRoot, "boot-id"); b.id == "" && filepath.IsAbs(path) {
		if _, err := os.Stat(path); err != nil {
			_ = durable.WriteFile(path, []byte(rand.Text())) // the read fails too
		}
		id, _ := os.ReadFile(path)
		b.id = string(id)
	}
	if time.Since(b.cloneAt) > cloneMemory {
		b.clone = netip.Addr{}
	}
	return cluster.NodeBoot{ID: b.id, Clone: b.clone}
}

// announcedBoot returns the boot with which a member dials the managers. A clone stays one until its daemon starts
// again, or it would take the node's place whenever that is away for a moment.
func (m *member) announcedBoot(n *localNode) string {
	switch {
	case m.manager != nil:
		return ""
	case m.isClone.Load():
		return rpc.BootOfClone
	}
	return n.describeBoot().ID
}

// compareBoot serves [rpc.PathBoot].
func (n *localNode) compareBoot(_ context.Context, req rpc.BootRequest) (string, error) {
	own := n.describeBoot().ID
	if from, err := netip.ParseAddr(req.From); err == nil && req.Boot != own {
		n.boot.mu.Lock()
		n.boot.clone, n.boot.cloneAt = from, time.Now()
		n.boot.mu.Unlock()
	}
	return own, nil
}

// InspectBoot implements [httpapi.Power].
func (n *localNode) InspectBoot() shoalapi.Boot {
	boot := shoalapi.Boot{ID: n.describeBoot().ID}
	if _, err := n.findRebootCommand(); err != nil {
		boot.Obstacle = err.Error()
	}
	return boot
}

// Reboot implements [httpapi.Power].
func (n *localNode) Reboot(ctx context.Context, bootID string) error {
	if bootID == "" || bootID != n.describeBoot().ID {
		return errdefs.ErrConflict.WithMessage(fmt.Sprintf("%q is not the machine's present boot", bootID))
	}
	args, err := n.findRebootCommand()
	if err != nil {
		return err
	}

	n.log.Info("rebooting the machine, as asked", "command", args)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.WaitDelay = time.Second
	if out, err := cmd.CombinedOutput(); err != nil && ctx.Err() == nil && !isShuttingDown() {
		return errdefs.ErrConflict.WithMessage(fmt.Sprintf("%s: %s: %s", args[0], err, bytes.TrimSpace(out)))
	}
	return nil
}

// findRebootCommand fails for a daemon that is not its machine's own, such as one of the quickstart's.
func (n *localNode) findRebootCommand() ([]string, error) {
	const wayOut = `: set "reboot-command" in its daemon.json`

	args := n.cfg.RebootCommand
	if len(args) == 0 {
		own, _ := os.Readlink("/proc/thread-self/ns/net")
		if first, err := os.Readlink("/proc/1/ns/net"); err != nil || first != own {
			return nil, errdefs.ErrConflict.WithMessage("its daemon runs in a namespace of another machine" + wayOut)
		}
		args = []string{"reboot"}
	}

	if _, err := exec.LookPath(args[0]); err != nil {
		return nil, errdefs.ErrConflict.WithMessage("it has no program " + args[0] + wayOut)
	}
	return args, nil
}
