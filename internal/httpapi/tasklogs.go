package httpapi

import (
	"net/url"
)

func (a *api) serviceLogs(c *call) error { return a.streamTaskLogs(c, LogTarget{Service: c.pathParam}) }

func (a *api) taskLogs(c *call) error { return a.streamTaskLogs(c, LogTarget{Task: c.pathParam}) }

// streamTaskLogs streams the logs of tasks from all nodes. As in Docker, an error before the stream opens becomes an
// HTTP error, and a later one is reported in the stream.
func (a *api) streamTaskLogs(c *call, target LogTarget) error {
	if err := checkBackend(a.TaskLogs != nil, "service logs"); err != nil {
		return err
	}

	o, err := c.logOptions()
	if err != nil {
		return err
	}

	var out *logWriter
	open := func(tty bool) { out = c.startLogStream(tty) }
	writeLine := func(l TaskLine) error { return out.writeLine(l.LogLine, taskLogDetails(l)) }
	err = a.TaskLogs.TaskLogs(c.Context(), target, o, open, writeLine)
	if out == nil {
		return err
	}

	if err != nil && c.Context().Err() == nil {
		a.Log.Warn("task logs are incomplete", "service", target.Service, "task", target.Task, "error", err)
		out.writeError(err)
	}

	out.close()
	return nil
}

// taskLogDetails returns the attributes by which Docker's client tells tasks apart, sorted by name.
func taskLogDetails(l TaskLine) string {
	return "com.docker.swarm.node.id=" + url.QueryEscape(l.NodeID) +
		",com.docker.swarm.service.id=" + url.QueryEscape(l.ServiceID) +
		",com.docker.swarm.task.id=" + url.QueryEscape(l.TaskID)
}
