package main

import (
	"context"
	"debug/buildinfo"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/release/publisher"
)

// goVersionFile names the Go that builds releases. go.mod names an older one, which is enough for trying Shoal.
//
//go:embed GOVERSION
var goVersionFile string

const (
	// exitSkipped is the exit code of dist/vulncheck.sh without its database.
	exitSkipped      = 75
	vulnCheckTimeout = 30 * time.Minute
)

// checkSignable returns an error if the release is to be signed and must not be.
func (p *packer) checkSignable() error {
	hasTestKey := p.fast && os.Getenv(publisher.Variable) != ""
	if p.key == "" || hasTestKey {
		return nil
	}

	for _, t := range p.targets {
		if err := p.checkBuiltWith(t); err != nil {
			return err
		}
	}

	return p.checkVulnerabilities()
}

// checkBuiltWith returns an error if another Go than the pinned one has built a program. Debian builds restic.
func (p *packer) checkBuiltWith(t target) error {
	programs := p.listClientPrograms(t)
	if t.os == "linux" {
		all, err := p.listPrograms(t)
		if err != nil {
			return err
		}

		programs = append(programs, all...)
		programs = append(programs, entry{source: p.programPath(t, release.Runc.FileName())})
	}

	for _, program := range programs {
		info, err := buildinfo.ReadFile(program.source)
		if err != nil {
			return err
		}
		if info.GoVersion != p.goVersion {
			return fmt.Errorf("%s was built with %s, and a signed release needs %s: "+
				"run make packages without RELEASE_GO", program.source, info.GoVersion, p.goVersion)
		}
	}

	return nil
}

func (p *packer) checkVulnerabilities() error {
	ctx, cancel := context.WithTimeout(context.Background(), vulnCheckTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "sh", "dist/vulncheck.sh")
	cmd.Env = append(os.Environ(), "GOTOOLCHAIN="+p.goVersion)
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()

	switch {
	case err == nil:
		return nil
	case cmd.ProcessState.ExitCode() != exitSkipped:
		return fmt.Errorf("the check for vulnerabilities failed: %w\n%s", err, strings.TrimSpace(string(out)))
	case !p.signUnchecked:
		return errors.New("the database of vulnerabilities is not reachable, so nothing is signed: " +
			"build where it is, or add SIGN_UNCHECKED=1")
	}

	fmt.Fprintln(os.Stderr, "WARNING: this release is signed without a check for vulnerabilities.")
	return nil
}
