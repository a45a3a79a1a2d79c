package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
)

func TestShownTextDoesNotSteerATerminal(t *testing.T) {
	const raw, clean = "ä\x1b[2J\u009b\r\tb\n", "ä[2J\tb\n"
	for _, tc := range []struct {
		line       string
		isTerminal bool
		want       string
	}{
		{"stack history --show 1", true, clean},
		{"service inspect --pretty", true, clean},
		{"config inspect --pretty", true, clean},
		{"stack list", true, clean},
		{"stack history --show 1", false, raw},
		{"service ls --format {{.Name}}", true, raw},
		{"service logs", true, raw},
	} {
		var out strings.Builder
		dc, err := command.NewDockerCli(command.WithOutputStream(&out))
		if err != nil {
			t.Fatal(err)
		}

		dc.Out().SetIsTerminal(tc.isTerminal)
		root, _, _ := newRoot(dc)
		cmd, flags, err := root.Find(strings.Fields(tc.line))
		if err != nil || guardTerminal(dc, cmd) != nil || cmd.ParseFlags(flags) != nil {
			t.Fatalf("cannot prepare %s: %v", tc.line, err)
		}

		fmt.Fprint(dc.Out(), raw)
		if out.String() != tc.want {
			t.Errorf("%s, terminal %t: got %q, want %q", tc.line, tc.isTerminal, out.String(), tc.want)
		}
	}
}
