package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"shoal.dev/shoal/compat/twin/judge"
	"shoal.dev/shoal/compat/twin/play"
	"shoal.dev/shoal/lab"
)

// With these variables, the command plays one side of the case on its standard input, and prints the case again.
const (
	engineEnv = "SHOAL_TWIN_ENGINE"
	homeEnv   = "SHOAL_TWIN_HOME"
)

const (
	docker = "Docker"
	shoal  = "Shoal"
)

// sideTimeout limits one side of a history.
const sideTimeout = 20 * time.Minute

// player plays each side of a history in a process of its own, whose lab is apart from all others.
type player struct {
	lab  *lab.Lab
	self string
}

func newPlayer(ctx context.Context, l *lab.Lab, needsDocker bool) (*player, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("the labs need root: run sudo make twin")
	}
	if err := l.CheckBuilt(); err != nil {
		return nil, err
	}

	if err := os.Setenv(lab.DockerEnv, lab.DockerTesting); err != nil {
		return nil, err
	}
	if needsDocker {
		if err := play.CheckDocker(ctx, l); err != nil {
			return nil, err
		}
	}

	self, err := os.Executable()
	return &player{lab: l, self: self}, err
}

// play returns the case with what the engines have shown, and the log of their commands.
func (p *player) play(ctx context.Context, c judge.Case, engines ...string) (_ judge.Case, log string, err error) {
	var logs strings.Builder
	for _, engine := range engines {
		fmt.Fprintf(&logs, "\n==== %s ====\n", engine)
		c, err = p.playApart(ctx, c, engine, &logs)
		if err != nil {
			lines := strings.Split(strings.TrimSpace(logs.String()), "\n")
			return c, logs.String(), fmt.Errorf("under %s: %w: %s", engine, err, lines[len(lines)-1])
		}
	}
	return c, logs.String(), nil
}

func (p *player) playApart(ctx context.Context, c judge.Case, engine string, log *strings.Builder) (judge.Case, error) {
	ctx, cancel := context.WithTimeout(ctx, sideTimeout)
	defer cancel()

	// Within the clone, Git would take every project for a part of Shoal's repository.
	home, err := os.MkdirTemp("", "twin")
	if err != nil {
		return c, err
	}
	defer os.RemoveAll(home)

	input, err := json.Marshal(c)
	if err != nil {
		return c, err
	}

	cmd := exec.CommandContext(ctx, filepath.Join(p.lab.Root, "bin", "lab"), "apart", p.self)
	cmd.Env = append(os.Environ(), engineEnv+"="+engine, homeEnv+"="+home)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), log
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // so that it removes its lab
	output, err := cmd.Output()
	if err != nil {
		return c, err
	}

	var played judge.Case
	err = json.Unmarshal(output, &played)
	return played, err
}

// playSide is the process that playApart starts.
func playSide(ctx context.Context, l *lab.Lab, engine string) error {
	var c judge.Case
	err := json.NewDecoder(os.Stdin).Decode(&c)
	if err != nil {
		return err
	}

	place := play.Place{Lab: l, Home: os.Getenv(homeEnv), Log: os.Stderr}
	if engine == docker {
		c.Docker, err = play.WithDocker(ctx, place, c.History)
	} else {
		c, err = play.WithShoal(ctx, place, c)
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(c)
}
