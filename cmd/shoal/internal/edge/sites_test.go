package edge

import (
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/docker/cli/cli/command"
)

func TestAskAboutSites(t *testing.T) {
	sites := []site{{"grafana", []string{"grafana.lan"}}, {"web", []string{"shop.test"}}}
	for answers, want := range map[string]struct {
		declined []string
		err      string
	}{
		"y\n":       {},
		"n\nn\ny\n": {declined: []string{"grafana"}},
		"\n\n\n":    {err: "--skip grafana,web"},
		"":          {err: "the edge stays off"},
	} {
		terminal := io.NopCloser(iotest.OneByteReader(strings.NewReader(answers))) // nothing can be read ahead
		cli, err := command.NewDockerCli(command.WithInputStream(terminal), command.WithCombinedStreams(io.Discard))
		if err != nil {
			t.Fatal(err)
		}

		declined, err := askAboutSites(t.Context(), cli, sites)
		if !slices.Equal(declined, want.declined) || (err == nil) != (want.err == "") ||
			(err != nil && !strings.Contains(err.Error(), want.err)) {
			t.Errorf("%q: got %q and %v, want %+v", answers, declined, err, want)
		}
	}
}
