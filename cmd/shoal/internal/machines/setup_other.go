//go:build !linux

package machines

import (
	"context"
	"errors"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
)

func runSetup(context.Context, command.Cli, setupOptions) error {
	return errors.New("a node needs Linux; to set one up from here, run: shoal up USER@HOST")
}

func runSELinux(context.Context, string) error { return errors.New("--selinux needs Linux") }

func runUninstall(*cobra.Command, command.Cli, uninstallOptions) error {
	return errors.New("shoal uninstall removes a node, and runs on it; to remove this client, delete its folder")
}
