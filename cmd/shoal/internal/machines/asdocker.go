package machines

import (
	"context"
	"errors"

	"shoal.dev/shoal/internal/lib/dockersocket"
)

// checkAsDocker returns what stands in the way of --as-docker, which --force does not pass.
func (u *upRun) checkAsDocker(context.Context) error {
	return u.forEach(func(m *machine) error {
		if m.asDocker && m.facts.SocketObstacle != "" {
			return errors.New("--as-docker: " + m.facts.SocketObstacle)
		}
		return nil
	})
}

// reportAsDocker says of each machine that it serves Docker's socket, or in a dry run that it would. It reports
// whether that is new to one.
func (u *upRun) reportAsDocker() (isNew bool) {
	for _, m := range u.machines {
		switch {
		case !m.asDocker:
			continue
		case u.dryRun && !m.facts.ServesAsDocker:
			u.report(m, "would serve %s", dockersocket.Path)
		default:
			u.report(m, "serves %s", dockersocket.Path)
		}

		isNew = isNew || !m.facts.ServesAsDocker
	}

	return isNew
}
