package volume_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/testsize"
)

// TestFastFailover cuts the power of a database's node at the tightest settings, while the registry is down, and logs
// the time without a commit. A partition, in which the old container lives on, comes last. No two containers may ever
// commit in turn.
func TestFastFailover(t *testing.T) {
	cuts := testsize.Choose(2, 20)
	b := newBank(t)
	b.updateVolumes("--copies", "1", "--every", "1s", "--recover-after", "10s")
	b.WaitOutput(b.other(), "busybox", "images", "--all", "--format", "{{.Repository}}")
	_, err := b.SetRegistryFault(t.Context(), "busybox", lab.RegistryFault{Status: http.StatusServiceUnavailable})
	b.Check(err)

	var pauses []time.Duration
	for range cuts {
		// While a node was away, the manager has kept the replicas, and it cannot run the database.
		b.WaitFor(time.Minute, "the replicas are back on a worker", func(context.Context) error {
			if list := b.CLI(1, "volume", "ls", "--swarm"); strings.Contains(list, b.Host(1).Name) {
				return errors.New(list)
			}
			return nil
		})

		lost, copied := b.home, waitForCopies(b.TestLab, 1, bankVolumes...)
		b.Check(b.Kill(t.Context(), lost))
		b.checkHandover("power cut", copied)

		runs := b.readAcks("postgres")
		old, first := runs[b.runs-2], runs[b.runs-1][0]
		pauses = append(pauses, time.Duration(first.millis-old[len(old)-1].millis)*time.Millisecond)

		b.Check(b.Start(t.Context(), lost))
		b.waitForAside(lost)
	}
	b.partition(false)

	slices.Sort(pauses)
	t.Logf("PostgreSQL was without a commit for a median of %s in %d power cuts (%s to %s)",
		pauses[len(pauses)/2], cuts, pauses[0], pauses[len(pauses)-1])
}
