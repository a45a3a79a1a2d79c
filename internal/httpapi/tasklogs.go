package httpapi

import (
	"net/url"
)

func (a *api) serviceLogs(c *call) error { return a.logsOf(c, LogsOf{Service: c.value}) }

func (a *api) taskLogs(c *call) error { return a.logsOf(c, LogsOf{Task: c.value}) }

// streamTaskLogs streams the logs of tasks from all nodes. As in Docker, an error before the stream opens becomes an
// HTTP error, and a later one is reported in the stream.
func (a *api) logsOf(c *call, of LogsOf) error {
	if err := need(a.TaskLogs != nil, "logs of services"); err != nil {
		return err
	}

	o, err := c.logOptions()
	if err != nil {
		return err
	}

	var out *logWriter
	open := func(tty bool) { out = c.logWriter(tty) }
	writeLine := func(l TaskLine) error { return out.line(l.LogLine, attributes(l)) }
	err = a.TaskLogs.TaskLogs(c.Context(), of, o, open, writeLine)
	if out == nil {
		return err
	}

	if err != nil && c.Context().Err() == nil {
		a.Log.Warn("the logs of tasks are not whole", "service", of.Service, "task", of.Task, "error", err)
		out.fail(err)
	}

	out.close()
	return nil
}

// taskLogDetails returns the attributes by which Docker's client tells tasks apart, sorted by name.
func attributes(l TaskLine) string {
	return "com.docker.swarm.node.id=" + url.QueryEscape(l.NodeID) +
		",com.docker.swarm.service.id=" + url.QueryEscape(l.ServiceID) +
		",com.docker.swarm.task.id=" + url.QueryEscape(l.TaskID)
}
