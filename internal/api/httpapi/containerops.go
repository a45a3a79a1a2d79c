package httpapi

import (
	"net/http"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
)

// statsInterval is the time between two samples of a container's statistics, as in Docker.
const statsInterval = time.Second

func (a *api) renameContainer(c *call) error {
	return a.Containers.Rename(c.Context(), c.pathParam, c.query.Get("name"))
}

func (a *api) topContainer(c *call) error {
	r, err := a.Containers.Top(c.Context(), c.pathParam, strings.Fields(c.query.Get("ps_args")))
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, r)
}

func (a *api) updateContainer(c *call) error {
	var u container.UpdateConfig
	if err := c.readJSON(&u); err != nil {
		return err
	}

	if !c.versionAtLeast(40) {
		u.PidsLimit = nil // added in API 1.40
	}

	if !c.versionAtLeast(55) { // older clients do not expect an empty list to clear the limits
		u.BlkioWeightDevice = nilIfEmpty(u.BlkioWeightDevice)
		u.BlkioDeviceReadBps = nilIfEmpty(u.BlkioDeviceReadBps)
		u.BlkioDeviceWriteBps = nilIfEmpty(u.BlkioDeviceWriteBps)
		u.BlkioDeviceReadIOps = nilIfEmpty(u.BlkioDeviceReadIOps)
		u.BlkioDeviceWriteIOps = nilIfEmpty(u.BlkioDeviceWriteIOps)
	}

	warnings, err := a.Containers.Update(c.Context(), c.pathParam, u)
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, container.UpdateResponse{Warnings: nonNil(warnings)})
}

func nilIfEmpty[T any](s []T) []T {
	if len(s) == 0 {
		return nil
	}
	return s
}

func (a *api) pruneContainers(c *call) error {
	filters, err := c.filters()
	if err != nil {
		return err
	}

	r, err := a.Containers.Prune(c.Context(), filters)
	if err != nil {
		return err
	}

	r.ContainersDeleted = nonNil(r.ContainersDeleted)
	return c.writeJSON(http.StatusOK, r)
}

// containerStats streams one sample per second, each including the previous one. With stream=false it sends a single
// sample, which takes a second unless one-shot is set.
func (a *api) containerStats(c *call) error {
	stream := c.query.Get("stream") == "" || c.queryBool("stream")
	oneShot := c.versionAtLeast(41) && c.queryBool("one-shot")
	if stream && oneShot {
		return invalidArgument("cannot have stream=true and one-shot=true")
	}

	s, err := a.Containers.Stats(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	if !stream && (oneShot || s.Read.IsZero()) {
		return c.writeJSON(http.StatusOK, s)
	}

	id := s.ID // the name could move to another container
	tick := time.NewTicker(statsInterval)
	defer tick.Stop()

	if stream {
		if err := a.writeStats(c, s); err != nil {
			return err
		}
	}

	for {
		select {
		case <-tick.C:
		case <-c.Context().Done():
			return nil
		}

		before := s
		s, err = a.Containers.Stats(c.Context(), id)
		if err != nil {
			if stream {
				return nil // the container was removed; end the stream, as Docker does
			}

			return err
		}

		if !s.Read.IsZero() && !before.Read.IsZero() {
			s.PreRead = before.Read
			s.PreCPUStats = before.CPUStats
		}

		if !stream {
			return c.writeJSON(http.StatusOK, s)
		}
		if err := a.writeStats(c, s); err != nil {
			return nil // the client is gone
		}
	}
}

func (a *api) writeStats(c *call, s *container.StatsResponse) error {
	b, err := c.encodeJSON(s)
	if err != nil {
		return err
	}

	if c.w.status == 0 {
		c.w.Header().Set("Content-Type", "application/json")
	}

	if _, err := c.w.Write(b); err != nil {
		return err
	}

	c.w.Flush()
	return nil
}
