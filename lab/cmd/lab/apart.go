package main

import (
	"context"
	"errors"
	"flag"
	"os"

	"shoal.dev/shoal/lab"
)

var errNoCommand = errors.New("name the command to run, as in: lab apart go test ./test/e2e/network -run TestEdge")

func apartCmd(fs *flag.FlagSet) action {
	return func(ctx context.Context, l *lab.Lab) error {
		if fs.NArg() == 0 {
			return errNoCommand
		}

		self, err := os.Executable()
		if err != nil {
			return err
		}

		return exitWith(l.RunApart(ctx, append([]string{self, "supervise", "--"}, fs.Args()...)...))
	}
}

func superviseCmd(fs *flag.FlagSet) action {
	return func(context.Context, *lab.Lab) error {
		if fs.NArg() == 0 {
			return errNoCommand
		}
		return exitWith(lab.Supervise(fs.Args()...))
	}
}

// exitWith ends the program with a command's exit code, unless there is an error to report.
func exitWith(code int, err error) error {
	if err == nil {
		os.Exit(code)
	}
	return err
}
