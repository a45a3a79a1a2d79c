package daemon

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"
)

// clockTimeout limits the question for the time.
const clockTimeout = 5 * time.Second

// ReadClock returns the daemon's clock, by which the times of tasks are to be judged, or else this machine's.
func ReadClock(ctx context.Context, api client.APIClient) (now func() time.Time) {
	info := ReadInfo(ctx, api)
	daemonTime, err := time.Parse(time.RFC3339Nano, info.SystemTime)
	if err != nil {
		return time.Now
	}

	return func() time.Time { return daemonTime.Add(time.Since(info.readAt)) }
}

// Info is a daemon's description of itself.
type Info struct {
	system.Info
	readAt time.Time
}

// ReadInfo returns a zero one if the daemon does not answer. The caller's next request reports that.
func ReadInfo(ctx context.Context, api client.APIClient) Info {
	ctx, cancel := context.WithTimeout(ctx, clockTimeout)
	defer cancel()

	info, _ := Recall(ctx, "info", func() (Info, error) {
		result, err := api.Info(ctx, client.InfoOptions{})
		return Info{result.Info, time.Now()}, err
	})
	return info
}
