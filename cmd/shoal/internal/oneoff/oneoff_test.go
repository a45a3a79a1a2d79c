package oneoff

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestFlagsEndAtTheCommand(t *testing.T) {
	for line, want := range map[string]string{
		"web":             "false []",
		"web -t":          "true []",
		"-t web ls -t -l": "true [ls -t -l]",
		"web -t ls -l":    "true [ls -l]",
		"web ls -t":       "false [ls -t]",
		"web -- -t":       "false [-t]",
		"web --help":      "",
		"web -x":          "unknown shorthand flag: 'x' in -x",
	} {
		got := ""
		cmd := &cobra.Command{}
		tty := cmd.Flags().BoolP("tty", "t", false, "")
		rest := parseFlagsAroundFirst(cmd)
		cmd.Run = func(*cobra.Command, []string) { got = fmt.Sprint(*tty, *rest) }
		cmd.SetArgs(strings.Fields(line))
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)

		if err := cmd.Execute(); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

func FuzzParsePorts(f *testing.F) {
	for text, want := range map[string]string{
		"80": "80 80", "8080:80/tcp": "8080 80", "0:80": "0 80",
		"0": "", "80:": "", "1:2:3": "", "65536": "", "53/udp": "", "-1:80": "",
	} {
		f.Add(text)
		if local, remote, err := parsePorts(text); (err != nil) != (want == "") || err == nil &&
			fmt.Sprint(local, remote) != want {
			f.Errorf("%s: got %d, %d and %v, want %q", text, local, remote, err, want)
		}
	}

	f.Fuzz(func(t *testing.T, text string) {
		if _, remote, err := parsePorts(text); err == nil && remote == 0 {
			t.Errorf("%q gives the port 0", text)
		}
	})
}
