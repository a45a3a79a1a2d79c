package fleet

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

const (
	// heartbeatInterval is how often a manager that has not joined asks for more time.
	heartbeatInterval = time.Minute
	// admitInterval is the pause between attempts to be admitted. The machines of a large group all make them at once.
	admitInterval = 10 * time.Second
)

// launch keeps the cloud from counting on a machine before it is in the swarm.
type launch struct {
	Config
	awaitsRestore func() bool

	isOver       bool
	heartbeatDue time.Time
	admitDue     time.Time
	admitErr     error // of the last attempt
}

// report has the machine admitted once it has joined. Until then a manager asks for more time, because it may be
// waiting for a person to restore the swarm on it. A worker that cannot join is left to be replaced.
func (l *launch) report(ctx context.Context) error {
	if l.isOver {
		return nil
	}

	switch status, err := swarmStatus(ctx, l.API); {
	case err != nil:
		return err
	case status.NodeState == swarm.LocalNodeStateActive:
		return l.admit(ctx)
	case l.awaitsRestore(): // the stack has to complete, and keep its machines, before the restore begins
		return l.admit(ctx)
	case l.Role == swarm.NodeRoleManager:
		return l.sendHeartbeat(ctx)
	}

	return nil
}

func (l *launch) admit(ctx context.Context) error {
	if !time.Now().Before(l.admitDue) {
		l.isOver, l.admitErr = l.Machines.Admit(ctx)
		l.admitDue = time.Now().Add(admitInterval)
	}

	return l.admitErr
}

func (l *launch) sendHeartbeat(ctx context.Context) error {
	if time.Now().Before(l.heartbeatDue) {
		return nil
	}
	if err := l.Machines.ExtendLaunch(ctx); err != nil {
		return err
	}

	l.heartbeatDue = time.Now().Add(heartbeatInterval)
	return nil
}
