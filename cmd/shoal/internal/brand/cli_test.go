package brand

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/docker/cli/cli/streams"
	"github.com/spf13/cobra"
)

// In the output of `info`, the swarm's error is rewritten and user data is not.
func TestInfoRewritesOnlyErrorLine(t *testing.T) {
	root := &cobra.Command{Use: "shoal"}
	root.AddCommand(&cobra.Command{Use: "swarm"})
	var got bytes.Buffer
	out := rewriteStream(streams.NewOut(&got), New(root), errorLinePrefix)
	for _, line := range []string{`  Error: run "docker swarm leave"`, "  note=docker swarm leave"} {
		if _, err := fmt.Fprintln(out, line); err != nil {
			t.Fatal(err)
		}
	}

	if want := "  Error: run \"shoal swarm leave\"\n  note=docker swarm leave\n"; got.String() != want {
		t.Errorf("%q, want %q", got.String(), want)
	}
}
