package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"os"
	"os/signal"
	"syscall"

	"shoal.dev/shoal/internal/lib/teardown"
	"shoal.dev/shoal/internal/node"
	"shoal.dev/shoal/internal/node/config"
)

// runTeardown does the daemon's part of `shoal uninstall` and `apt purge`. args follow [teardown.Command].
func runTeardown(args []string) error {
	option := ""
	if len(args) > 0 && (args[0] == teardown.SurveyOption || args[0] == teardown.PurgeOption) {
		option, args = args[0], args[1:]
	}

	cmd, err := config.ParseCommandLine(args)
	if errors.Is(err, flag.ErrHelp) {
		return nil
	}
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("this needs root: run sudo shoal uninstall")
	}

	cfg, err := cmd.LoadPlaces()
	if err != nil {
		return err
	}

	if option == teardown.SurveyOption {
		survey, err := node.SurveyHost(&cfg)
		if err != nil {
			return err
		}

		return json.NewEncoder(os.Stdout).Encode(survey)
	}

	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE) // the session may have run through Shoal's network
	return node.TearDown(context.Background(), &cfg, cmd.File(), option == teardown.PurgeOption, os.Stdout)
}
