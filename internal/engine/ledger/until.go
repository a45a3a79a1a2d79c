package ledger

import (
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/lib/timespec"
)

// parseUntil parses an "until" filter: Unix seconds with an optional fraction, a date, or a duration before now.
func parseUntil(v string, now time.Time) (time.Time, error) {
	_, until, err := timespec.Range("", v, now)
	if err != nil || until.IsZero() {
		return time.Time{}, Errorf(errdefs.ErrInvalidArgument, "invalid filter 'until=%s'", v)
	}
	return until, nil
}
