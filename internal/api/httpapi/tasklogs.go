package httpapi

import (
	"maps"
	"net/url"
)

// The attributes that identify a line's task. They override log attributes of the same name.
const (
	attrNodeID    = "com.docker.swarm.node.id"
	attrServiceID = "com.docker.swarm.service.id"
	attrTaskID    = "com.docker.swarm.task.id"
)

func (a *api) withTaskLogs(h handlerFunc) handlerFunc {
	return requireBackend(a.TaskLogs != nil, "service logs")(h)
}

func (a *api) serviceLogs(c *call) error { return a.streamTaskLogs(c, LogTarget{Service: c.pathParam}) }

func (a *api) taskLogs(c *call) error { return a.streamTaskLogs(c, LogTarget{Task: c.pathParam}) }

// streamTaskLogs streams the logs of tasks from all nodes. As in Docker, an error before the stream opens becomes an
// HTTP error, and a later one is reported in the stream.
func (a *api) streamTaskLogs(c *call, target LogTarget) error {
	o, err := c.logOptions()
	if err != nil {
		return err
	}

	var out *logWriter
	open := func(tty bool) { out = c.startLogStream(tty) }
	writeLine := func(l TaskLine) error {
		if len(l.Attrs) == 0 { // the common case needs no sorting
			return out.writeLine(l.LogLine, taskLogDetails(l))
		}

		l.Attrs = maps.Clone(l.Attrs)
		l.Attrs[attrNodeID] = l.NodeID
		l.Attrs[attrServiceID] = l.ServiceID
		l.Attrs[attrTaskID] = l.TaskID
		return out.writeLine(l.LogLine, "")
	}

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
	return attrNodeID + "=" + url.QueryEscape(l.NodeID) +
		"," + attrServiceID + "=" + url.QueryEscape(l.ServiceID) +
		"," + attrTaskID + "=" + url.QueryEscape(l.TaskID)
}
