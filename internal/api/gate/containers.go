package gate

import (
	"net/http"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
)

// shownContainer is all that is shown of a container. The rest tells of its host, or has the spec's values.
type shownContainer struct {
	ID     string `json:"Id"`
	Name   string
	State  container.State
	Config struct{ Tty bool }
	// Docker's client expects these two.
	HostConfig      struct{}
	NetworkSettings struct{ Ports network.PortMap }
}

func inspectContainer(r *request) error {
	ref := r.ref
	found, err := r.findContainer()
	if err != nil {
		return err
	}
	if err := r.sendTo(found); err != nil {
		return err
	}

	var shown shownContainer
	r.URL.RawQuery = "" // "size" would have the node walk the container's files
	if err := r.fetch(&shown); err != nil {
		return err
	}

	if found.isDebug {
		shown.ID = ref
	}
	if !r.who.May(roles.SeeValues, found.stack()) { // both can quote a command
		shown.State.Error = ""
		if shown.State.Health != nil {
			shown.State.Health.Log = nil
		}
	}

	return r.respond(http.StatusOK, shown)
}

func readContainerLogs(r *request) error {
	found, err := r.findContainer()
	if err != nil {
		return err
	}
	if err := r.sendTo(found); err != nil {
		return err
	}

	if !r.who.May(roles.SeeValues, found.stack()) {
		query := r.URL.Query()
		query.Del("details") // variables and labels
		r.URL.RawQuery = query.Encode()
	}
	return r.pass()
}

func openTunnel(r *request) error {
	found, err := r.enterContainer()
	if err != nil {
		return err
	}

	if err := r.audit(found, shoalapi.PathTaskForward.With("port", r.URL.Query().Get("port"))); err != nil {
		return err
	}
	return r.pass()
}

func keepCommand(r *request) error {
	found, ok := r.findTask(r.ref)
	if !ok {
		return errdefs.ErrNotFound.WithMessage("task " + r.ref + " not found")
	}

	if err := r.enter(found); err != nil {
		return err
	}
	return r.pass()
}

// enterCommand enters the container in the path, which must be that of a one-off command or of debug.
func (r *request) enterCommand() (target, error) {
	found, err := r.enterContainer()
	if err == nil && !found.isDebug && !found.task.IsOneOff() {
		err = needsAdmin(r.who, "control a service's container")
	}
	return found, err
}

func useCommand(r *request) error {
	if _, err := r.enterCommand(); err != nil {
		return err
	}
	return r.pass()
}

// attach records who types into a one-off command, since that may be a colleague's.
func attach(r *request) error {
	found, err := r.enterCommand()
	if err != nil {
		return err
	}

	if !found.isDebug && r.URL.Query().Has("stdin") {
		if err := r.audit(found, shoalapi.PathTaskShell); err != nil {
			return err
		}
	}
	return r.pass()
}
