package manual_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// cloudEnv makes the test binary act as the CLI of a fake cloud whose machines are the lab's powered-off hosts. Its
// value is the root of the repository.
//
//	boot ZONE[,ZONE...] FILE    boot one new machine per zone, with FILE as user data
//	terminate HOST              destroy a machine
const cloudEnv = "SHOAL_LAB_CLOUD"

func runCloud(root string, args []string) error {
	l, err := lab.Open(root)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(context.Background(), e2e.BootTimeout)
	defer cancel()
	switch {
	case len(args) == 3 && args[0] == "boot":
		data, err := os.ReadFile(args[2])
		if err != nil {
			return err
		}

		first, err := firstUnusedHost(l)
		if err != nil {
			return err
		}

		g, ctx := errgroup.WithContext(ctx)
		for i, zone := range strings.Split(args[1], ",") {
			g.Go(func() error { return e2e.BootMachine(ctx, l, first+i, zone, string(data)) })
		}

		return g.Wait()
	case len(args) == 2 && args[0] == "terminate":
		var n int
		if _, err := fmt.Sscanf(args[1], "node%d", &n); err != nil {
			return err
		}

		return l.Kill(ctx, n)
	}

	return fmt.Errorf("unknown: %q", args)
}

// firstUnusedHost returns the number of the first host that was never booted as a machine.
func firstUnusedHost(l *lab.Lab) (int, error) {
	hosts, err := l.Hosts()
	if err != nil {
		return 0, err
	}

	for _, h := range hosts {
		if _, err := os.Stat(e2e.MachineScriptPath(h)); errors.Is(err, os.ErrNotExist) {
			return h.N, nil
		}
	}

	return 0, fmt.Errorf("all %d machines have been booted", len(hosts))
}
