package main

import (
	"context"
	"flag"
	"fmt"

	"shoal.dev/shoal/lab"
)

func dockerSwarmCmd(fs *flag.FlagSet) action {
	managers := fs.Int("managers", 1, "number of managers")
	return func(ctx context.Context, l *lab.Lab) error {
		hosts, err := l.Hosts()
		if err != nil {
			return err
		}
		if err := l.StartDockerSwarm(ctx, max(1, len(hosts)), *managers); err != nil {
			return err
		}

		for _, h := range hosts {
			fmt.Printf("%s unix://%s\n", h.Name, h.DockerSocket())
		}

		return nil
	}
}
