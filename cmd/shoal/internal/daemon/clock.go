package daemon

import (
	"context"
	"time"

	"github.com/moby/moby/client"
)

// clockTimeout limits the question for the time.
const clockTimeout = 5 * time.Second

// ReadClock returns the daemon's clock, by which the times of tasks are to be judged, or else this machine's.
func ReadClock(ctx context.Context, api client.APIClient) (now func() time.Time) {
	ctx, cancel := context.WithTimeout(ctx, clockTimeout)
	defer cancel()

	info, _ := api.Info(ctx, client.InfoOptions{}) // the caller's next request reports the error
	daemonTime, err := time.Parse(time.RFC3339Nano, info.Info.SystemTime)
	if err != nil {
		return time.Now
	}

	start := time.Now()
	return func() time.Time { return daemonTime.Add(time.Since(start)) }
}
