package httpapi

import (
	"net/http"
)

func (a *api) taskRoutes() []route {
	return []route{
		get("/tasks", a.withControl(a.listTasks)).previewable(),
		get("/tasks/{id}", a.withControl(a.inspectTask)).previewable(),
		get("/tasks/{id}/logs", a.taskLogs).noTimeout(),
	}
}

func (a *api) listTasks(c *call) error {
	filters, err := c.filters()
	if err != nil {
		return err
	}

	tasks, err := a.Control.Tasks(c.Context(), filters)
	if err != nil {
		return err
	}

	return c.writeJSONList(elements(tasks))
}

func (a *api) inspectTask(c *call) error {
	t, err := a.Control.Task(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, t)
}
