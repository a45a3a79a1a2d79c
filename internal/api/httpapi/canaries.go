package httpapi

import "net/http"

func (a *api) inspectCanaries(c *call) error {
	progress, err := a.Scheduler.CanaryProgress(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, progress)
}

func (a *api) promoteService(c *call) error {
	if err := a.Control.PromoteService(c.Context(), c.pathParam); err != nil {
		return err
	}
	c.w.WriteHeader(http.StatusOK)
	return nil
}
