package httpapi

import "net/http"

func (a *api) promoteService(c *call) error {
	if err := a.Control.PromoteService(c.Context(), c.pathParam); err != nil {
		return err
	}
	c.w.WriteHeader(http.StatusOK)
	return nil
}
