package httpapi

func (a *api) promoteService(c *call) error {
	return a.Control.PromoteService(c.Context(), c.pathParam)
}
