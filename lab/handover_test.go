package lab_test

import (
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// TestStopFirstWaitsForTheImage updates a task whose successor needs its host port and its volume.
func TestStopFirstWaitsForTheImage(t *testing.T) {
	tl := newTestLab(t, 2)
	tl.createSwarm(2, 1)
	tl.shoal(1, "service", "create", "--quiet", "--name", "hello", "--mode", "global", "--update-parallelism", "0",
		"--publish", "mode=host,published=8080,target=80", "--mount", "source=data,target=/data", "hello:1")
	tl.waitVersion("1", 1)

	tl.shoal(1, "service", "update", "-d", "--image", "hello:nope", "hello")
	tl.waitUpdateStatus("hello", "paused", 30*time.Second)
	tl.waitVersion("1", 1)

	_, err := tl.SetRegistryFault(t.Context(), "hello", lab.RegistryFault{Delay: time.Hour, OnlyBlobs: true})
	tl.check(err)
	tl.shoal(1, "service", "update", "-d", "--no-resolve-image", "--image", "hello:2", "hello")
	for _, node := range []string{"node1", "node2"} {
		tl.waitOutput(1, "Preparing", "service", "ps", "--filter", "node="+node, "hello")
	}
	tl.waitVersion("1", 1)

	_, err = tl.SetRegistryFault(t.Context(), "hello", lab.RegistryFault{})
	tl.check(err)
	tl.waitUpdateStatus("hello", "completed", time.Minute)
	tl.waitVersion("2", 1)
}
