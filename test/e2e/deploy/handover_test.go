package deploy_test

import (
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestStopFirstWaitsForTheImage updates a task whose successor needs its host port and its volume.
func TestStopFirstWaitsForTheImage(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)
	tl.CLI(1, "service", "create", "--quiet", "--name", "hello", "--mode", "global", "--update-parallelism", "0",
		"--publish", "mode=host,published=8080,target=80", "--mount", "source=data,target=/data", "hello:1")
	waitVersion(tl, "1", 1)

	tl.CLI(1, "service", "update", "-d", "--image", "hello:nope", "hello")
	tl.WaitUpdateStatus("hello", "paused", 30*time.Second)
	waitVersion(tl, "1", 1)

	_, err := tl.SetRegistryFault(t.Context(), "hello", lab.RegistryFault{Delay: time.Hour, OnlyBlobs: true})
	tl.Check(err)
	tl.CLI(1, "service", "update", "-d", "--no-resolve-image", "--image", "hello:2", "hello")
	for _, node := range []string{"node1", "node2"} {
		tl.WaitOutput(1, "Preparing", "service", "ps", "--filter", "node="+node, "hello")
	}
	waitVersion(tl, "1", 1)

	_, err = tl.SetRegistryFault(t.Context(), "hello", lab.RegistryFault{})
	tl.Check(err)
	tl.WaitUpdateStatus("hello", "completed", time.Minute)
	waitVersion(tl, "2", 1)
}
