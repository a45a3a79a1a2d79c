package machines

import (
	"io"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/internal/lib/teardown"
)

func TestRemovalNeedsApproval(t *testing.T) {
	// A yes that is piped in is no answer.
	cli, err := command.NewDockerCli(
		command.WithInputStream(io.NopCloser(strings.NewReader("y\n"))), command.WithCombinedStreams(io.Discard))
	if err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		survey  teardown.Survey
		options uninstallOptions
		want    string
	}{
		{teardown.Survey{Membership: teardown.Alone}, uninstallOptions{}, "approved"},
		{teardown.Survey{Membership: teardown.Shared}, uninstallOptions{yes: true}, "shoal node retire"},
		{teardown.Survey{Membership: teardown.Unknown}, uninstallOptions{yes: true}, "unreadable"},
		{teardown.Survey{Membership: teardown.Shared}, uninstallOptions{force: true}, "approved"},
		{teardown.Survey{InContainer: true}, uninstallOptions{force: true}, "would end with it"},
		{teardown.Survey{Membership: teardown.Alone}, uninstallOptions{purge: true, force: true}, "add --yes"},
		{teardown.Survey{Membership: teardown.Alone}, uninstallOptions{purge: true, yes: true}, "approved"},
	} {
		wantResult(t, tt.want, "approved", approveRemoval(t.Context(), cli, tt.survey, tt.options), tt.want)
	}
}
