package network_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// TestOpenRequestsOutlastAnUpdate replaces a task that dies at its stop signal, during a download through the edge.
func TestOpenRequestsOutlastAnUpdate(t *testing.T) {
	const size = 100 << 20 // more than the sockets on the way can buffer

	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 2)
	el := tl.EnableEdge(1)
	for service, host := range map[string]string{"web": e2e.EdgeSite, "idle": e2e.CafeSite} {
		tl.CLI(1, "service", "create", "-q", "--name", service, "--http", host, "--stop-signal", "KILL",
			"--stop-grace-period", "1h", "--update-monitor", "100ms", "hello:1")
	}
	el.WaitSite(2, e2e.EdgeSite)

	client := http.Client{Transport: el.TransportTo(tl.Host(2).Addr)}
	resp, err := client.Get(fmt.Sprintf("https://%s/zeros?bytes=%d", e2e.EdgeSite, size))
	tl.Check(err)
	defer resp.Body.Close()

	tl.CLI(1, "service", "update", "-d", "--force", "web")
	tl.WaitFor(time.Minute, "the old task is told to stop", func(ctx context.Context) error {
		tasks, err := tl.Tasks(ctx, 1, "web")
		if err == nil && !strings.Contains(fmt.Sprint(tasks), "Shutdown") {
			return fmt.Errorf("the tasks are %v", tasks)
		}
		return err
	})

	// The download does not hold up a later update, which takes long enough for a stop signal to arrive.
	tl.CLI(1, "service", "update", "-q", "--force", "idle")
	if got, err := io.Copy(io.Discard, resp.Body); got != size || err != nil {
		t.Errorf("got %d bytes and %v, want %d bytes", got, err, size)
	}

	tl.WaitUpdateStatus("web", "completed", time.Minute)
}
