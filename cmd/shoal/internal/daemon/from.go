package daemon

import (
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"shoal.dev/shoal/internal/lib/reach"
)

// AddFromFlag adds --from, which lists who may reach a listener of the swarm.
func AddFromFlag(flags *pflag.FlagSet) {
	flags.StringArray("from", nil,
		"Allow only these `clients`: IP addresses, subnets, \"private\" or \"cloudflare\"; \"any\" allows everyone")
}

// ApplyFromFlag sets from to the value of --from, if that is given.
func ApplyFromFlag(flags *pflag.FlagSet, from *reach.Sources) (err error) {
	if !flags.Changed("from") {
		return nil
	}

	lists, _ := flags.GetStringArray("from")
	*from, err = reach.ParseSources(strings.Join(lists, ","))
	if err != nil {
		return fmt.Errorf("--from: %w", err)
	}

	if *from == reach.Anyone {
		*from = reach.Sources(from.String()) // a request without a list keeps the old one
	}
	return nil
}
