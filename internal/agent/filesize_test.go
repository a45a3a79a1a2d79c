package agent

import (
	"strconv"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link/protocol"
)

// A service from before the limit keeps its 100 MB of configs, but one config cannot be multiplied to that size.
func TestNodeLimitsOnlyAddedFileBytes(t *testing.T) {
	data := make([]byte, 1_000_000)
	for distinct, accepted := range map[int]bool{100: true, 1: false} {
		var files fileStore
		var spec swarm.ContainerSpec
		for i := range 100 {
			id := strconv.Itoa(i % distinct)
			files.add(&protocol.Frame{Files: []protocol.File{{ID: id, Data: data}}})
			target := &swarm.ConfigReferenceFileTarget{Name: strconv.Itoa(i)}
			spec.Configs = append(spec.Configs, &swarm.ConfigReference{ConfigID: id, File: target})
		}

		if _, err := files.containerFiles(&cluster.Task{}, &spec); (err == nil) != accepted {
			t.Errorf("100 mounts of %d configs: %v", distinct, err)
		}
	}
}
