//go:build unix

package secretcommand

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
)

func command(dir string, args ...string) compose.SecretCommand {
	at := compose.Position{File: "c.yaml", Line: 3}
	return compose.SecretCommand{Secret: "db", Args: args, Dir: dir, Position: at}
}

func TestOutputIsTheValue(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "get"), []byte("#!/bin/sh\necho \"$1\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}

	for _, tc := range []struct {
		args []string
		want string
	}{
		{[]string{"./get", "$HOME; a"}, "$HOME; a\n"},
		{[]string{"sh", "-c", "echo half; exit 3"}, "c.yaml:3: error: secret db: sh failed: exit status 3"},
		{[]string{"echo"}, "c.yaml:3: error: secret db: echo failed: it printed nothing"},
		{[]string{"get"}, "c.yaml:3: error: secret db: get failed: executable file not found in $PATH"},
		{[]string{"yes"}, "c.yaml:3: error: secret db: yes failed: it printed more than a secret can hold, 500 KB"},
	} {
		values, err := Runner{AllowAll: true}.Run(t.Context(), []compose.SecretCommand{command(dir, tc.args...)})
		got := string(values["db"])
		if err != nil {
			got += err.Error()
		}
		if got != tc.want {
			t.Errorf("%q: got %q, want %q", tc.args, got, tc.want)
		}
	}
}

func TestCommandEndsWithItsDeadline(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()

	_, err := Runner{AllowAll: true}.Run(ctx, []compose.SecretCommand{command(".", "sleep", "1000")})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want the deadline", err)
	}
}

func TestAnswerIsForOneFolderAndCommand(t *testing.T) {
	answers, here, there := filepath.Join(t.TempDir(), "allowed"), t.TempDir(), t.TempDir()
	touch := command(here, "sh", "-c", "touch ran; echo x")

	for _, step := range []struct {
		typed    string // "-" means no terminal
		commands []compose.SecretCommand
		want     string // in the error or the question
		runs     bool
	}{
		{"-", []compose.SecretCommand{touch}, "sh -c \"touch ran; echo x\"\nAllow it once on a terminal", false},
		{"\n", []compose.SecretCommand{touch}, "not allowed", false},
		{"y\nn\n", []compose.SecretCommand{touch, command(here, "echo", "\x1b[2K")}, `echo "\x1b[2K"`, false},
		{"-", []compose.SecretCommand{touch}, "<nil>", true},
		{"-", []compose.SecretCommand{command(there, touch.Args...)}, "--run-commands", false},
		{"-", []compose.SecretCommand{command(here, "sh", "-c touch ran; echo x")}, "--run-commands", false},
	} {
		var said strings.Builder
		r := Runner{AllowedDir: answers, Stderr: &said}
		if step.typed != "-" {
			r.Terminal = iotest.OneByteReader(strings.NewReader(step.typed))
		}

		_, err := r.Run(t.Context(), step.commands)
		ran := os.Remove(filepath.Join(here, "ran")) == nil
		if got := said.String() + fmt.Sprint(err); !strings.Contains(got, step.want) || ran != step.runs {
			t.Errorf("%q for %v: got %q, ran: %t; want %q, %t",
				step.typed, step.commands, got, ran, step.want, step.runs)
		}
	}
}
