package httpapi

import (
	"fmt"
	"strings"
	"time"

	"github.com/moby/moby/api/types"
	"github.com/moby/moby/api/types/events"

	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/engine"
)

func (a *api) streamEvents(c *call) error {
	since, err := parseTime("since", c.query.Get("since"))
	if err != nil {
		return err
	}

	until, err := parseTime("until", c.query.Get("until"))
	if err != nil {
		return err
	}

	now := time.Now()
	if !until.IsZero() && until.Before(since) {
		return invalidArgument("`since` time (%s) cannot be after `until` time (%s)",
			c.query.Get("since"), c.query.Get("until"))
	}

	filters, err := c.filters()
	if err != nil {
		return err
	}
	if err := checkEventFilters(filters); err != nil {
		return err
	}

	var expired <-chan time.Time
	if !until.IsZero() {
		t := time.NewTimer(until.Sub(now))
		defer t.Stop()
		expired = t.C
	}

	past, live := a.Events.Recall(c.Context(), since)
	if c.query.Get("since") == "" && until.IsZero() {
		past = nil
	}

	s := eventStream{
		call:      c,
		view:      visible.To(c.Context()),
		filters:   filters,
		mediaType: c.streamType(),
	}
	c.w.Header().Set("Content-Type", s.mediaType)
	c.w.Flush()

	for _, e := range past {
		if !until.IsZero() && e.Time.After(until) {
			continue
		}
		if err := s.send(e); err != nil {
			return err
		}
	}

	if !until.IsZero() && until.Before(now) {
		return nil
	}

	for {
		select {
		case e, ok := <-live:
			if !ok {
				if c.Context().Err() != nil {
					return nil
				}

				// Events were lost. The error makes [api.handleError] abort the connection, so that the client
				// notices.
				return fmt.Errorf("the reader is more than %d events behind and was cut off", engine.MaxEventBacklog)
			}

			if err := s.send(e); err != nil {
				return err
			}
		case <-expired:
			return nil
		case <-c.Context().Done():
			return nil
		}
	}
}

// eventStream writes events to one client.
type eventStream struct {
	call      *call
	view      visible.View
	filters   map[string][]string
	mediaType string
}

// send writes e if the client may see it and it matches the filters. Write errors are ignored, because a disconnect
// cancels the request's context.
func (s eventStream) send(e engine.Event) error {
	e, ok := s.view.Event(e)
	if !ok || !eventMatches(e, s.filters) {
		return nil
	}
	if e.Type == "image" && e.Action == "create" && !s.call.versionAtLeast(46) { // added in API 1.46
		return nil
	}

	b, err := s.call.encodeJSON(eventMessage(e))
	if err != nil {
		return err
	}

	if s.mediaType == types.MediaTypeJSONSequence {
		b = append([]byte{'\x1e'}, b...)
	}

	_, _ = s.call.w.Write(b)
	s.call.w.Flush()
	return nil
}

// streamType picks the media type of a stream of JSON values from the request's Accept header.
func (c *call) streamType() string {
	accept := strings.Join(c.Header.Values("Accept"), ",")
	for _, t := range []string{types.MediaTypeJSONLines, types.MediaTypeNDJSON, types.MediaTypeJSONSequence} {
		if strings.Contains(accept, t) {
			return t
		}
	}
	return types.MediaTypeJSON
}

func eventMessage(e engine.Event) events.Message {
	attrs := e.Attributes
	if attrs == nil {
		attrs = map[string]string{}
	}

	return events.Message{
		Type:     events.Type(e.Type),
		Action:   events.Action(e.Action),
		Actor:    events.Actor{ID: e.ID, Attributes: attrs},
		Scope:    eventScope(e),
		Time:     e.Time.Unix(),
		TimeNano: e.Time.UnixNano(),
	}
}
