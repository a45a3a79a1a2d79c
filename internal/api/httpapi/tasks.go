package httpapi

func (a *api) taskRoutes() []route {
	return []route{
		get("/tasks", a.withControl(serveList(a.Control, Control.Tasks))).previewable(),
		get("/tasks/{id}", a.withControl(serveResultFor(a.Control, Control.Task))).previewable(),
		get("/tasks/{id}/logs", a.withTaskLogs(a.taskLogs)).noTimeout(),
	}
}
