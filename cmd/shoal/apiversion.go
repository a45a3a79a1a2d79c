package main

import (
	"errors"
	"fmt"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/moby/moby/client/pkg/versions"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// checkAPIVersion rejects a command or flag that needs a newer API version than the daemon has. It contacts the
// daemon only if the required version is above the client's minimum.
func checkAPIVersion(cmd *cobra.Command, dc *command.DockerCli) error {
	tooOld := func(want string) bool {
		return want != "" && versions.GreaterThan(want, client.MinAPIVersion) &&
			versions.LessThan(dc.CurrentVersion(), want)
	}

	for c := cmd; c != nil; c = c.Parent() {
		if v := c.Annotations["version"]; tooOld(v) {
			return fmt.Errorf("%s requires API version %s, but the daemon's API version is %s",
				cmd.CommandPath(), v, dc.CurrentVersion())
		}
	}

	var errs []error
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Changed {
			return
		}

		if v := f.Annotations["version"]; len(v) == 1 && tooOld(v[0]) {
			errs = append(errs, fmt.Errorf(`"--%s" requires API version %s, but the daemon's API version is %s`,
				f.Name, v[0], dc.CurrentVersion()))
		}
	})

	return errors.Join(errs...)
}
